"""Converts typed hosts to subject alternative names of certificates."""

import ipaddress
import re

from cryptography import x509

from coord.errors import Misuse

_SCHEME = re.compile(r"[a-z]+://", re.IGNORECASE)
_PORT = re.compile(r":\d+/?$")
_DNS = re.compile(r"(\*\.)?[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?(\.[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?)*")


def plain_host(typed: str) -> str:
    """Return the host of `tls://host:port`, `[::1]`, `Host.Example.` or a plain name.

    Raises:
        Misuse: it is not a host that others can connect to; the message says what is allowed.
    """
    text = _SCHEME.sub("", typed.strip(), count=1)
    if text.count(":") == 1 or text.startswith("["):
        text = _PORT.sub("", text)
    text = text.removeprefix("[").removesuffix("]").removesuffix(".").lower()
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        name = _ascii(text)
        if _DNS.fullmatch(name) and not name.rpartition(".")[2].isdigit():
            return name
    else:
        if not address.is_unspecified:
            return str(address)
    raise Misuse(f"host {typed!r} is not a name or IP address that other machines can connect to")


def as_san(host: str) -> x509.GeneralName:
    """Return a plain host as an alternative name of a subject."""
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _ascii(name: str) -> str:
    """Return the DNS form of a name (IDNA); "" if there is none."""
    try:
        return name.encode("idna").decode()
    except UnicodeError:
        return ""
