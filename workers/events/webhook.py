"""Posts events to a URL as JSON, with the headers and signature of Standard Webhooks."""

import base64
import hmac
import http.client
import re
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Mapping

import msgspec

from coord.errors import Misuse
from coord.version import VERSION
from coord.workers.jobs.lifecycle.events import LifecycleEvent

_SECRET_PREFIX = "whsec_"


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Disables redirects. urllib would follow one with a GET, silently losing the event."""

    def redirect_request(self, *args: object, **kwargs: object) -> None:
        return None


class Webhook:
    """A webhook receiver. Errors name only its host, because a URL's path is often secret."""

    def __init__(
        self, url: str, secret: str | None, headers: Mapping[str, str], timeout_s: float
    ) -> None:
        """Check the settings; see `App.webhook`."""
        self._url = urllib.parse.quote(url.strip(), safe="%/:=&?~#+!$,;'@()*[]")
        parts = urllib.parse.urlsplit(self._url)
        # With an unescaped slash, the beginning of a password appears as an invalid port.
        has_login = "@" in parts.netloc or re.search(r":(?![0-9]*$)[^\]]*$", parts.netloc)
        if parts.scheme not in ("http", "https") or not parts.hostname or has_login:
            detail = "a webhook needs a URL like https://host/path; credentials go in http_headers"
            raise Misuse(detail)
        self._host = parts.netloc
        self._key = None if secret is None else _parse_signing_key(secret.strip())
        self._headers = {name: value.strip() for name, value in headers.items()}
        self._timeout_s = timeout_s

    def post(self, event: LifecycleEvent) -> None:
        """Send an event once.

        Raises:
            ConnectionError: there was no answer with a status of 2xx; it may have arrived anyway.
        """
        payload = {"type": event.type, "timestamp": event.time, "text": str(event), "data": event}
        self.post_json(payload, event.id)

    def post_json(self, payload: object, message_id: str) -> None:
        """Send any JSON value once; errors as for `post`."""
        body = msgspec.json.encode(payload)
        timestamp = str(int(time.time()))
        headers = {
            "content-type": "application/json",
            "user-agent": f"coord/{VERSION}",
            "webhook-id": message_id,
            "webhook-timestamp": timestamp,
        }
        if self._key is not None:
            digest = hmac.digest(self._key, f"{message_id}.{timestamp}.".encode() + body, "sha256")
            headers["webhook-signature"] = "v1," + base64.b64encode(digest).decode()
        self._send(urllib.request.Request(self._url, body, headers | self._headers))

    def ping(self) -> None:
        """Send a GET request; errors as for `post`."""
        self._send(urllib.request.Request(self._url, headers={"user-agent": f"coord/{VERSION}"}))

    def _status_error(self, status: int) -> ConnectionError:
        return ConnectionError(f"{self._host} answered with status {status}")

    def _send(self, request: urllib.request.Request) -> None:
        """Send a request. Raises ConnectionError, without the URL's path, if it fails."""
        try:
            urllib.request.build_opener(_NoRedirects).open(request, timeout=self._timeout_s).close()
        except urllib.error.HTTPError as error:
            error.close()
            raise self._status_error(error.code) from None
        except OSError as error:
            raise ConnectionError(f"{self._host} did not answer: {error}") from None
        except (http.client.HTTPException, ValueError) as error:  # it may quote the URL or a header
            raise ConnectionError(f"{self._host} failed with {type(error).__name__}") from None


def _parse_signing_key(secret: str) -> bytes:
    """Return the HMAC key for a secret, which is base64 after "whsec_", or else plain text."""
    key = secret.encode()
    if secret.startswith(_SECRET_PREFIX):
        digits = secret.removeprefix(_SECRET_PREFIX).rstrip("=")
        try:
            key = base64.b64decode(digits + "=" * (-len(digits) % 4), validate=True)
        except ValueError:
            detail = f"the secret of a webhook must be base64 after {_SECRET_PREFIX}"
            raise Misuse(detail) from None
    if not key:
        raise Misuse("the secret of a webhook is empty")
    return key
