"""Keys and values as text, without secrets. Pure functions."""

import base64
import re
from contextlib import suppress
from typing import Any

import msgspec

from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.line import lease_name
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.fields.depth import check_depth
from coord.workers.jobs.fields.secret_patterns import (
    HIDDEN,
    hide_secrets,
    hide_url_secrets,
    is_quantity,
    mentions_secret,
)
from coord.workers.jobs.keys import Places

# Searching longer values for secrets would hold up other requests.
VALUE_BYTES_MAX = 64 * 1024
LISTED_BYTES_MAX = 4 * 1024
PREVIEW_CHARS = 160
_NEEDS_ESCAPE = re.compile(rb"[\x00-\x1f\x7f\\]")
_NUMBER = re.compile(rb"-?[\d.]+")
_ESCAPE = re.compile(rb"\\x([0-9a-fA-F]{2})")


def key_text(key: bytes) -> str:
    r"""Return a key with `\xNN` for backslashes, control characters and what is not UTF-8."""
    escaped = _NEEDS_ESCAPE.sub(lambda match: b"\\x%02x" % ord(match[0]), key)
    return escaped.decode(errors="backslashreplace")


def parse_key(text: str) -> bytes:
    """Return the key for a result of `key_text`."""
    return _ESCAPE.sub(lambda match: bytes([int(match[1], 16)]), text.encode())


def lease_text(lease: int) -> str:
    """Return a lease as the commands print it; "" for none."""
    return lease_name(lease).decode() if lease else ""


class KeyVersion(msgspec.Struct):
    """One version of a key. `form` is "json" or "text", or else says why `value` is empty."""

    key: str
    form: str
    value: str
    bytes: int
    version: int
    create_revision: int
    mod_revision: int
    lease: str


def describe_key(kv: KeyValue, places: Places, *, full: bool = False) -> KeyVersion:
    """Return one version of a key; without `full`, only the beginning of its value."""
    form, text = format_value(kv, places, VALUE_BYTES_MAX if full else LISTED_BYTES_MAX)
    if full and form == "json":
        text = msgspec.json.format(text)
    return KeyVersion(
        key=key_text(kv.key),
        form=form,
        value=text if full or len(text) <= PREVIEW_CHARS else f"{text[:PREVIEW_CHARS]}…",
        bytes=len(kv.value),
        version=kv.version,
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
        lease=lease_text(kv.lease),
    )


def without_secrets(value: object) -> Any:
    """Return a JSON value as `redacted` does, and also hide each text that mentions a secret.

    Such a text may be a whole file of settings, or the encoded arguments of a job.
    """
    return _hide_secret_strings(redacted(value, full=True))


def error_text(text: str) -> str:
    """Return the beginning of an error message, without its secrets."""
    return "\n".join(map(hide_secrets, text[:LISTED_BYTES_MAX].splitlines()))


def is_secret(key: bytes, value: bytes) -> bool:
    """Tell whether the name of a key hides its value.

    As in the arguments of jobs, a switch or a quantity stays visible, such as `max_tokens`.
    """
    folder, _, name = key_text(key).rpartition("/")
    if not value or not mentions_secret(f"{folder}/{name}"):
        return False
    is_harmless = value in (b"true", b"false") or (is_quantity(name) and _NUMBER.fullmatch(value))
    return mentions_secret(folder) or not is_harmless


def format_value(kv: KeyValue, places: Places, bytes_max: int) -> tuple[str, str]:
    """Return "json" or "text" with the value, or else the reason why it is not shown."""
    if kv.key.startswith(places.space) and not kv.key.startswith((places.steward, places.waker)):
        return "internal", ""  # only the pages of jobs know where their secrets are
    if is_secret(kv.key, kv.value):
        return "hidden", ""
    if len(kv.value) > bytes_max:
        return "large", ""
    with suppress(*UNREADABLE, ValueError):  # the value is not JSON, or too deep to indent
        value = msgspec.json.decode(kv.value)
        check_depth(value)
        safe_value = without_secrets(value)
        # Encoding it again could round its numbers.
        is_plain = safe_value == value and not mentions_secret(kv.value.decode())
        return "json", (kv.value if is_plain else msgspec.json.encode(safe_value)).decode()
    try:
        return "text", without_secrets(kv.value.decode())
    except UnicodeDecodeError:
        return "binary", ""


def _hide_secret_strings(value: object) -> object:
    """Recursively replace each string that mentions or encodes a secret with HIDDEN."""
    match value:
        case dict():
            return {
                hide_url_secrets(name): _hide_secret_strings(element)
                for name, element in value.items()
            }
        case list():
            return [_hide_secret_strings(element) for element in value]
        case str() if mentions_secret(value) or _is_base64_of_secret(value):
            return HIDDEN
        case _:
            return value


def _is_base64_of_secret(text: str) -> bool:
    try:
        decoded = base64.b64decode(text, validate=True).decode(errors="replace")
    except ValueError:
        return False
    return mentions_secret(decoded) or redacted(decoded, full=True) != decoded
