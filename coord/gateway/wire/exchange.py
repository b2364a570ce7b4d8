"""A request over HTTP and its answer, the same for every version of HTTP."""

import codecs
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping, Sequence

import attrs

from coord.gateway.faults import Code, Fault
from coord.gateway.wire.json_messages import compact, split

# A message of 2 MiB, as over gRPC, is a third larger in base64.
BODY_BYTES_MAX = 3 * 1024 * 1024
JSON = "application/json"

Fields = Sequence[tuple[str, str]]
"""Header fields; names are in lower case."""

# Pages of any origin may use the gateway, as in etcd without `--cors`.
_ANY_ORIGIN: Fields = (
    ("access-control-allow-methods", "POST, GET, OPTIONS, PUT, DELETE"),
    ("access-control-allow-origin", "*"),
    ("access-control-allow-headers", "accept, content-type, authorization"),
)


@attrs.frozen
class Page:
    """A whole answer."""

    text: str
    status: int = 200
    content_type: str = JSON


class Exchange(ABC):
    """One request and its answer.

    Attributes:
        method: such as "POST".
        path: the path without the query.
        query: the part after "?".
        headers: the header fields by name in lower case.
        has_begun: whether some of the answer was sent.
        has_no_end: whether the answer may take for ever.
    """

    def __init__(self, method: str, target: str, headers: Mapping[bytes, bytes]) -> None:
        self.method = method
        self.path, _, self.query = target.partition("?")
        self.headers = headers
        self.has_begun = False
        self.has_no_end = False

    # --- for each version of HTTP ---

    @abstractmethod
    def parts(self) -> AsyncIterator[bytes]:
        """Yield the body of the request as it arrives."""

    @abstractmethod
    async def left(self) -> None:
        """Wait until the client has left; while the request is incomplete, also for its end."""

    @abstractmethod
    async def begin(self, status: int, fields: Fields) -> None:
        """Send the head of the answer."""

    @abstractmethod
    async def write(self, data: bytes) -> None:
        """Send a part of the answer, and wait while the client has no room for more."""

    @abstractmethod
    async def finish(self) -> None:
        """Send the end of the answer."""

    # --- the request ---

    async def request(self) -> str:
        """Return the whole body.

        Raises:
            Fault: it is too large, or no UTF-8.
        """
        body = bytearray()
        async for part in self.parts():
            body += part
            _check_size(len(body))
        return _text(body)

    async def values(self) -> AsyncIterator[str]:
        """Yield the JSON values in the body as they arrive.

        Raises:
            Fault: one is too large, or no UTF-8.
        """
        left = ""
        decoder = codecs.getincrementaldecoder("utf-8")()
        async for part in self.parts():
            left += _text(part, decoder.decode)
            while (value_and_rest := split(left))[0]:
                value, left = value_and_rest
                yield value
            _check_size(len(left))
        if left.strip():
            yield left  # let the parser report the error

    # --- the answer ---

    async def send_page(self, page: Page) -> None:
        """Send a whole answer."""
        body = page.text.encode()
        fields = [("content-type", page.content_type), ("content-length", str(len(body)))]
        await self._begin(page.status, fields)
        if self.method != "HEAD":
            await self.write(body)
        await self.finish()

    async def send_line(self, value: object, status: int = 200) -> None:
        """Send a line of JSON; `status` is that of the whole answer if this is the first one."""
        if not self.has_begun:
            await self._begin(status, [("content-type", JSON)])
        await self.write(compact(value).encode() + b"\n")

    async def end(self) -> None:
        """End the lines."""
        if not self.has_begun:
            await self._begin(200, [("content-type", JSON)])
        await self.finish()

    async def _begin(self, status: int, fields: Fields) -> None:
        self.has_begun = True
        await self.begin(status, (*fields, *_ANY_ORIGIN))


def _check_size(size: int) -> None:
    if size > BODY_BYTES_MAX:
        raise Fault(Code.INVALID_ARGUMENT, "etcdserver: request is too large")


def _text(part: bytes | bytearray, decode: Callable[[bytes], str] = bytes.decode) -> str:
    try:
        return decode(bytes(part))
    except UnicodeDecodeError as error:
        raise Fault(Code.INVALID_ARGUMENT, f"the body is not valid UTF-8: {error}") from error
