"""Serializes the httpx and Requests objects that are attached to a step's exception.

The headers and the body of a request are left out, and so are cookies: they hold credentials.
"""

import sys
from contextlib import suppress
from typing import Any

from coord.process.private_apis import foreign

_LIBRARIES = ("httpx", "httpx2", "requests")
_OMITTED_HEADERS = ("set-cookie", "content-encoding", "content-length", "transfer-encoding")


def library_of(cls: type) -> str:
    """Return the HTTP library that defines a request or response class; otherwise ""."""
    library = cls.__module__.partition(".")[0]
    is_message = cls.__name__ in ("Response", "Request", "PreparedRequest")
    return library if is_message and library in _LIBRARIES else ""


def split(message: Any, body_bytes_max: int | None = None) -> dict[str, Any]:
    """Return a response or a request in plain form."""
    if not hasattr(message, "status_code"):
        return {"method": message.method, "url": str(message.url)}
    headers = {
        name: header
        for name, header in message.headers.items()
        if name.lower() not in _OMITTED_HEADERS
    }
    plain = {"status": message.status_code, "headers": headers, "encoding": message.encoding}
    with suppress(RuntimeError):  # a stream that was not read
        plain["body"] = (message.content or b"")[:body_bytes_max]
    with suppress(RuntimeError, AttributeError):  # the response has no request
        plain["request"] = split(message.request)
    return plain | {"reason": getattr(message, "reason", None)}


def join(plain: dict[str, Any], name: str) -> Any:
    """Restore a request or response of the library `name` from the result of `split`."""
    if name not in _LIBRARIES or (library := sys.modules.get(name)) is None:
        raise LookupError(f"{name} is not imported")
    if "status" not in plain:
        message = library.Request(plain["method"], plain["url"])
        return message.prepare() if name == "requests" else message
    request = join(plain["request"], name) if "request" in plain else None
    status = plain["status"]
    headers = plain["headers"]
    body = plain.get("body", b"")
    if name != "requests":
        return library.Response(status, headers=headers, content=body, request=request)
    message = library.Response()
    foreign(message, "_content")
    message.status_code = status
    message.reason = plain["reason"]
    message.encoding = plain["encoding"]
    message.request = request
    message.url = request and request.url
    message._content = body
    message._content_consumed = True
    message.headers.update(headers)
    return message
