"""Where a program connects and as whom, in a form that it can pass to another process."""

import os
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple, Self, cast

import msgspec

from coord.client.config.credentials import (
    PASSWORD,
    PASSWORD_FILE,
    TOKEN,
    USER,
    Access,
    tls_from,
)
from coord.client.config.settings import (
    ENDPOINTS_VARIABLE,
    connection_value,
    endpoints_from,
    names_cluster,
)
lazy from coord.client.config.url import read_connection


def unpack_connection[E: str | Iterable[str] | None](
    endpoints: E, access: Access, environment: Mapping[str, str]
) -> tuple[E | str, Access]:
    """Turn a URL or a connection file into plain addresses and arguments; return all else as is.

    Raises:
        Misuse: the file cannot be read, or the URL is malformed.
    """
    if not (value := connection_value(endpoints, environment)):
        return endpoints, access
    url = read_connection(value)
    return ",".join(url.addresses), complete_access(access, url.access)


class _Login(NamedTuple):
    """The credentials from one source, such as arguments or a URL; None for what is not given."""

    user: str | None = None
    token: str | None = None
    password: str | None = None
    password_file: str | os.PathLike[str] | None = None

    @classmethod
    def of(cls, access: Mapping[str, Any]) -> _Login:
        return cls(*map(access.get, cls._fields))

    def or_else(self, fallback: _Login, *, fits_any_user: bool = False) -> _Login:
        """Fill in the identity and the password from a source of lower precedence.

        Its password is used only for its own user, unless it `fits_any_user`.
        """
        identity = fallback if self.user is None and self.token is None else self
        is_same_user = identity.user == fallback.user and identity.token in (None, fallback.token)
        has_password = self.password is not None or self.password_file is not None
        secret = fallback if not has_password and (is_same_user or fits_any_user) else self
        return _Login(identity.user, identity.token, secret.password, secret.password_file)


def complete_access(access: Access, of_url: Mapping[str, Any]) -> Access:
    """Return `access`, with the values of a URL for what is not given."""
    login = _Login.of(access).or_else(_Login.of(of_url))
    tls_of_url = {name: value for name, value in of_url.items() if name not in _Login._fields}
    given = {
        name: value for name, value in {**access, **login._asdict()}.items() if value is not None
    }
    return cast(Access, {**access, **tls_of_url, **given})


class Connection(msgspec.Struct, frozen=True, array_like=True):
    """The arguments of `coord.connect`, with the environment filled in; "" for what is not set.

    Attributes:
        endpoints: the addresses as written, or those of a URL; None for the embedded store.
        home: the value of COORD_HOME.
    """

    endpoints: str | None = None
    home: str = ""
    user: str = ""
    token: str = ""
    password: str = ""
    password_file: str = ""
    cacert: str = ""
    cert: str = ""
    key: str = ""
    verify: bool = True

    def __repr__(self) -> str:
        return f"<connection to {self.endpoints or 'the embedded store'}>"  # without secrets

    @classmethod
    def of(cls, endpoints: str | None, access: Access, environment: Mapping[str, str]) -> Self:
        """Return what `coord.connect` would use; only `unpack_connection` checks it."""
        endpoints, access = unpack_connection(endpoints, access, environment)
        if endpoints is None:
            endpoints = environment.get(ENDPOINTS_VARIABLE, "").strip() or None
        given = _Login.of(access)._replace(password_file=access.get("password_file") or None)
        of_environment = _Login(*map(environment.get, (USER, TOKEN, PASSWORD, PASSWORD_FILE)))
        login = given.or_else(of_environment, fits_any_user=True)
        tls = tls_from(access, environment)
        return cls(
            endpoints,
            environment.get("COORD_HOME", ""),
            user=login.user or "",
            token=login.token or "",
            password=login.password or "",
            password_file="" if login.password else str(login.password_file or ""),
            cacert=tls.ca_file,
            cert=tls.cert_file,
            key=tls.key_file,
            verify=tls.verifies,
        )

    def or_else(self, other: Connection) -> Connection:
        """Return this connection, with the values of another for what is not set."""
        login = self._login.or_else(other._login, fits_any_user=not other.user)
        return Connection(
            self.endpoints if names_cluster(self.endpoints) else other.endpoints or self.endpoints,
            other.home or self.home,  # no option names it
            user=login.user or "",
            token=login.token or "",
            password=login.password or "",
            password_file=str(login.password_file or ""),
            cacert=self.cacert or other.cacert,
            cert=self.cert or other.cert,
            key=self.key or other.key,
            verify=self.verify and other.verify,
        )

    @property
    def _login(self) -> _Login:
        values = self.user, self.token, self.password, self.password_file
        return _Login(*(value or None for value in values))

    @property
    def access(self) -> Access:
        """Its credentials and certificates, such that a client takes none from the environment."""
        return Access(
            user=self.user,
            token=self.token or None,
            password=None if self.password_file else self.password,
            password_file=self.password_file or None,
            cacert=self.cacert,
            cert=self.cert,
            key=self.key,
            verify=self.verify,
        )


def split_warning(used: Connection, application: Connection) -> str:
    """Return a warning if a command and its application have no address in common; else ""."""
    if not (names_cluster(used.endpoints) and names_cluster(application.endpoints)):
        return ""
    used_endpoints, app_endpoints = (
        endpoints_from(connection.endpoints, {}) for connection in (used, application)
    )
    if not set(used_endpoints).isdisjoint(app_endpoints):
        return ""
    return (
        "the application is configured with different addresses than this command uses: "
        f"{','.join(app_endpoints)}"
    )
