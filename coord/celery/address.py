"""What Celery's `coord://` URLs name: addresses of the cluster, key prefix and credentials."""

from collections.abc import Iterable, Mapping
from typing import Any, cast
from urllib.parse import quote

from attrs import evolve, field, frozen

from coord.celery.keys import space_prefix
from coord.client.config.credentials import Access
from coord.client.config.url import is_url, parse_url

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
        return ",".join(endpoint.removeprefix("tls://") for endpoint in self.endpoints)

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
        is_tls = any(endpoint.startswith("tls://") for endpoint in self.endpoints)
        login = ""
        if user := self.access.get("user"):
            password = quote(self.access.get("password") or "", safe="") if mask is None else mask
            login = f"{quote(user, safe='')}:{password}@"
        path = f"/{self.space}" if self.space else ""
        return f"{'coords' if is_tls else 'coord'}://{login}{self.hosts}{path}"

    def is_same_store(self, other: Address) -> bool:
        """Whether both URLs name the same endpoints and prefix."""
        return self.prefix == other.prefix and set(self.endpoints) == set(other.endpoints)


def is_coord_url(setting: object) -> bool:
    """Whether a setting is a URL of coord, or a list that begins with one."""
    first = setting[0] if isinstance(setting, list | tuple) and setting else setting
    return isinstance(first, str) and is_url(first)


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
    """Return the address in URLs and Celery's `broker_use_ssl`; errors as for `parse_url`."""
    url = parse_url(urls)
    endpoints = tuple(f"tls://{host}" if url.is_tls or ssl else host for host in url.hosts)
    return Address(
        endpoints, space_prefix(url.path), cast(Access, {**_ssl_access(ssl), **url.access})
    )


def _ssl_access(ssl: object) -> dict[str, Any]:
    if not isinstance(ssl, Mapping):
        return {}
    settings = {str(key).removeprefix("ssl_"): ssl[key] for key in ssl if ssl[key] is not None}
    access: dict[str, Any] = {
        coord_name: settings[celery_name]
        for celery_name, coord_name in _SSL_OPTIONS.items()
        if settings.get(celery_name)
    }
    if str(settings.get("cert_reqs", "")).rpartition("_")[2].lower() in ("0", "none"):
        access["verify"] = False
    return access
