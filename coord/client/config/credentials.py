"""The user and certificates of a client, from arguments or the environment.

Passwords come from a file or the environment, never from the command line, which every user of the
machine can read.
"""

from collections.abc import Mapping, MutableMapping
from typing import TypedDict

import attrs

from coord.auth.names import normal_name
from coord.errors import Misuse
from coord.process.text_files import lasting_path, read_text_file
from coord.transport.settings import TlsFiles
lazy from coord.auth.tokens import Token, parse
lazy from coord.client.config.url import is_url, parse_url

USER = "COORD_USER"
PASSWORD = "COORD_PASSWORD"
PASSWORD_FILE = "COORD_PASSWORD_FILE"
TOKEN = "COORD_TOKEN"
CACERT = "COORD_CACERT"
CERT = "COORD_CERT"
KEY = "COORD_KEY"
SKIP_VERIFY = "COORD_INSECURE_SKIP_TLS_VERIFY"

_PASSWORD_BYTES_MAX = 65_536  # a connection file also holds certificates

_TRUE = ("1", "true", "yes", "on", "t", "y")
_NAME_USER = f"user=, --user or {USER}"
_NAME_PASSWORD = f"password=, --password-file, {PASSWORD_FILE} or {PASSWORD}"


class Access(TypedDict, total=False):
    """The log-in and TLS arguments of `coord.connect`.

    Missing ones, and None, are read from the environment.
    """

    user: str | None
    """User to log in as; default: COORD_USER."""
    token: str | None
    """A token from `Client.token`, which logs its user in; instead of `user` and `password`.
    Default, if no `user` is given: COORD_TOKEN.
    """
    password: str | None
    """Password of the user; default: COORD_PASSWORD, else the content of the file
    COORD_PASSWORD_FILE.
    """
    password_file: str | None
    """File with the password in its first line, if there is no `password`. Like
    COORD_PASSWORD_FILE, it is read again when the user's password changes.
    """
    cacert: str | None
    """PEM file, or PEM text, of the certificate authorities to trust at tls:// addresses; default:
    COORD_CACERT, else those of the system.
    """
    cert: str | None
    """PEM file with the client's certificate; default: COORD_CERT."""
    key: str | None
    """PEM file with its private key; default: COORD_KEY."""
    verify: bool | None
    """False: accept any server certificate; also with COORD_INSECURE_SKIP_TLS_VERIFY=1."""


@attrs.frozen
class Credentials:
    """User and password of a client. The password is not part of its repr."""

    user: str = ""
    password: str = attrs.field(default="", repr=False)
    token: "Token | None" = None  # noqa: UP037  # stays lazy
    """Logs the user in instead of a password."""
    password_file: str = ""
    """Where the password came from, if it can be read again."""

    @property
    def shown_user(self) -> str:
        """The user for errors, without what follows a colon: it may be etcdctl's NAME:PASSWORD."""
        name, colon, _ = self.user.partition(":")
        return repr(f"{name}:***" if colon else name)

    def refreshed(self) -> Credentials:
        """Return them with the password that is in the file now."""
        if not self.password_file:
            return self
        try:
            return attrs.evolve(self, password=read_password(self.password_file))
        except Misuse:  # it is being replaced, or was removed after the start
            return self

    @property
    def lack(self) -> str:
        """A message about what is missing for a log-in; empty if nothing is."""
        if self.user and (self.password or self.token):
            return ""
        if self.user:
            return f"user {self.shown_user} has no password: set {_NAME_PASSWORD}"
        if self.password:
            return f"a password needs a user: set {_NAME_USER}"
        return f"give a user ({_NAME_USER}) and a password ({_NAME_PASSWORD})"


def credentials_from(access: Access, environment: Mapping[str, str]) -> Credentials:
    """Return the user and password.

    Raises:
        Misuse: the user, password or token is invalid, or the file cannot be read.
    """
    user = access.get("user")
    text = access.get("token")
    if text is None and user is None:
        text = environment.get(TOKEN) or None
    if text is not None:
        token = parse(text)
        return Credentials(token.user, token=token)
    user = environment.get(USER, "") if user is None else user
    user = normal_name("user", user) if user else ""
    password = access.get("password")
    file = access.get("password_file")
    if password is None:
        password = "" if file else environment.get(PASSWORD, "")
        if not password and (file := file or environment.get(PASSWORD_FILE)):
            return Credentials(user, read_password(file), password_file=lasting_path(file))
    if not _is_text(password):
        raise Misuse("the password is not valid UTF-8")
    return Credentials(user, password)


def tls_from(access: Access, environment: Mapping[str, str]) -> TlsFiles:
    """Return the certificates for tls:// addresses."""
    verify = access.get("verify")
    if verify is None:
        verify = environment.get(SKIP_VERIFY, "").strip().lower() not in _TRUE
    return TlsFiles(
        cert_file=_path(access.get("cert"), environment.get(CERT)),
        key_file=_path(access.get("key"), environment.get(KEY)),
        ca_file=_path(access.get("cacert"), environment.get(CACERT)),
        verifies=verify,
    )


def set_variables(environment: MutableMapping[str, str], access: Access) -> None:
    """Set the variables that give another process this log-in and these certificates."""
    if (password := access.get("password")) is not None:
        environment[PASSWORD] = password
    elif file := access.get("password_file"):
        environment.pop(PASSWORD, None)  # it would be used instead
        environment[PASSWORD_FILE] = file
    if access.get("user"):
        environment.pop(TOKEN, None)  # it would be used instead
    variables = {USER: "user", TOKEN: "token", CACERT: "cacert", CERT: "cert", KEY: "key"}
    for variable, name in variables.items():
        if value := access.get(name):
            environment[variable] = str(value)
    if access.get("verify") is False:
        environment[SKIP_VERIFY] = "true"


def read_password(path: str) -> str:
    """Return the password in the first line of a file, in any Unicode encoding.

    If that line is the URL of a connection file, it is the password in the URL.

    Raises:
        Misuse: the file cannot be read, or its first line is empty.
    """
    password = read_text_file(path, _PASSWORD_BYTES_MAX, is_secret=True).partition("\n")[0]
    if "://" in password and is_url(password):
        password = parse_url(password).access.get("password", "")
    if not password:
        raise Misuse(f"{path}: no password on its first line")
    return password


def _path(given: str | None, named: str | None) -> str:
    return str(given) if given is not None else named or ""


def _is_text(given: object) -> bool:
    try:
        return isinstance(given, str) and bool(given.encode() or True)
    except UnicodeEncodeError:  # from bytes in the environment that are not UTF-8
        return False
