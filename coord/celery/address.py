"""Parses `coord://` URLs: addresses of the cluster, key prefix and credentials."""

import re
from collections.abc import Iterable, Mapping
from typing import Any, cast
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

from attrs import evolve, field, frozen

from coord.celery.keys import space_prefix
from coord.client.credentials import Access
from coord.errors import ErrorCode, Misuse

SCHEMES = ("coord", "coords")
DEFAULT_PORT = 7412
_FILE_OPTIONS = ("cacert", "cert", "key")
_SSL_OPTIONS = {"ca_certs": "cacert", "certfile": "cert", "keyfile": "key"}
"""Names of the files in Celery's `broker_use_ssl`, there also with the prefix "ssl_"."""


@frozen
class Address:
    """A cluster, and the part of it that an application uses.

    Attributes:
        endpoints: client addresses of members; if empty, `coord.connect()` chooses the cluster.
        prefix: the prefix of all keys.
        access: user, password and TLS files, as arguments of `coord.connect`.
    """

    endpoints: tuple[str, ...] = ()
    prefix: bytes = b"celery/"
    access: Access = field(factory=Access, repr=False)

    @property
    def hosts(self) -> str:
        """The endpoints as they are written in a URL."""
        return ",".join(each.removeprefix("tls://") for each in self.endpoints)

    @property
    def login(self) -> str:
        """User, endpoints and prefix as text. If equal, the same keys can be written."""
        hosts = ",".join(sorted(self.endpoints))
        return f"{self.access.get('user') or ''}@{hosts}/{self.prefix.decode()}"

    @property
    def space(self) -> str:
        """The space as it is written in a URL; "" if there is none."""
        return self.prefix.decode()[len("celery.") : -1]

    def url(self, mask: str | None) -> str:
        """Return a URL without options, with `mask` for the password unless that is None."""
        is_tls = any(each.startswith("tls://") for each in self.endpoints)
        login = ""
        if user := self.access.get("user"):
            password = quote(self.access.get("password") or "", safe="") if mask is None else mask
            login = f"{quote(user, safe='')}:{password}@"
        path = f"/{self.space}" if self.space else ""
        return f"{'coords' if is_tls else 'coord'}://{login}{self.hosts}{path}"

    def is_same_store(self, other: "Address") -> bool:
        """Whether both URLs name the same endpoints and prefix."""
        return self.prefix == other.prefix and set(self.endpoints) == set(other.endpoints)


def is_coord_url(setting: object) -> bool:
    """Whether a setting is a URL of coord, or a list that begins with one."""
    first = setting[0] if isinstance(setting, list | tuple) and setting else setting
    return isinstance(first, str) and first.startswith(("coord://", "coords://"))


def connection_address(connection: Any, scheme: str = "coord") -> Address:
    """Return the address of a kombu connection. Its URL counts before its other parameters."""
    host = connection.hostname or ""
    if host and "://" not in host:
        port = f":{connection.port}" if connection.port else ""
        host = f"{scheme}://{host}{port}/{(connection.virtual_host or '').strip('/')}"
    address = address_of([host, *(connection.alt or ())], connection.ssl)
    login = {"user": connection.userid, "password": connection.password}
    given = {name: value for name, value in login.items() if value}
    return evolve(address, access=cast(Access, {**given, **address.access}))


def address_of(urls: str | Iterable[str], ssl: object = None) -> Address:
    """Parse the URLs of one cluster.

    Args:
        urls: `coord://[USER:PASSWORD@]HOST:PORT[/SPACE][?cacert=FILE&cert=FILE&key=FILE]`, or
            several, separated by `;` or `,`. Only the first needs a scheme. `coords://` uses TLS.
            The port can be omitted if it is 7412.
        ssl: Celery's `broker_use_ssl`.

    Raises:
        Misuse: the scheme or an option is unknown, or a host is malformed.
    """
    given = [urls] if isinstance(urls, str) else list(urls)
    endpoints: list[str] = []
    access: dict[str, Any] = _ssl_access(ssl)
    space, is_tls = "", bool(ssl)
    for url in (part.strip() for each in given for part in re.split("[;,]", each) if part.strip()):
        scheme, parts = _split(url)
        if scheme and scheme not in SCHEMES:
            raise Misuse(
                f"the scheme of a URL is {scheme!r}, not one of {SCHEMES}", ErrorCode.INVALID_OPTION
            )
        is_tls = is_tls or scheme == "coords"
        host = parts.netloc.rpartition("@")[2]
        if host and ":" not in host.rpartition("]")[2]:
            host += f":{DEFAULT_PORT}"
        if host and host not in endpoints:
            endpoints.append(host)
        space = unquote(parts.path.strip("/")) or space
        if parts.username:
            access["user"] = unquote(parts.username)
        if parts.password:
            access["password"] = unquote(parts.password)
        access.update(_query_access(parts.query))
    found = tuple(f"tls://{host}" if is_tls else host for host in endpoints)
    return Address(found, space_prefix(space), cast(Access, access))


def _split(url: str) -> tuple[str, SplitResult]:
    """Return the scheme, if there is one, and the other parts of a URL with one host."""
    found = re.match(r"([\w+.-]+)://", url)
    try:
        parts = urlsplit(f"//{url[found.end() :] if found else url}")
        is_valid = parts.port is not None or not parts.netloc.endswith(":")
    except ValueError:
        is_valid = False
    if not is_valid:  # nothing is quoted: what looks like a port may be a piece of the password
        raise Misuse(
            "a coord:// URL has a malformed host or port; "
            "in a password, the characters , ; / ? # [ ] must be percent-encoded",
            ErrorCode.INVALID_OPTION,
        )
    return found[1] if found else "", parts


def _query_access(query: str) -> dict[str, Any]:
    options = dict(parse_qsl(query))
    if unknown := options.keys() - {*_FILE_OPTIONS, "verify"}:
        raise Misuse(f"unknown option {min(unknown)!r} in a coord:// URL", ErrorCode.INVALID_OPTION)
    access: dict[str, Any] = {name: options[name] for name in _FILE_OPTIONS if name in options}
    if "verify" in options:
        access["verify"] = options["verify"].lower() not in ("0", "false", "no")
    return access


def _ssl_access(ssl: object) -> dict[str, Any]:
    if not isinstance(ssl, Mapping):
        return {}
    settings = {str(key).removeprefix("ssl_"): ssl[key] for key in ssl if ssl[key] is not None}
    access: dict[str, Any] = {
        ours: settings[theirs] for theirs, ours in _SSL_OPTIONS.items() if settings.get(theirs)
    }
    if str(settings.get("cert_reqs", "")).rpartition("_")[2].lower() in ("0", "none"):
        access["verify"] = False
    return access
