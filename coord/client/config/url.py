"""The one value that connects a program: a `coord://` URL, or a file that holds one.

    coords://USER:PASSWORD@HOST:PORT,HOST:PORT?ca=AUTHORITY

A connection file has the URL in its first line, and may go on with the authority in PEM form. It is
then its own password file and `cacert`, which clients read again when they change.

No error quotes a URL, because any piece of a malformed one may be a piece of its password.
"""

import base64
import os
import re
import textwrap
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

import attrs

from coord.errors import Misuse
from coord.process.text_files import lasting_path, read_text_file
from coord.protocol.base64_text import decode_base64

SCHEMES = ("coord", "coords")
DEFAULT_PORT = 7412
_FILE_BYTES_MAX = 65_536
_FILE_OPTIONS = ("cacert", "cert", "key")
_BEGIN = "-----BEGIN CERTIFICATE-----"
_END = "-----END CERTIFICATE-----"


@attrs.frozen
class ConnectionUrl:
    """The parts of a URL.

    Attributes:
        hosts: HOST:PORT of some members.
        is_tls: whether its scheme is `coords`.
        access: its user, password and certificates, as arguments of `coord.connect`.
        path: what follows the hosts, which is the space of a Celery application.
    """

    hosts: tuple[str, ...]
    is_tls: bool
    access: Mapping[str, Any] = attrs.field(repr=False)
    path: str = ""

    @property
    def addresses(self) -> tuple[str, ...]:
        """Its hosts with the schemes of the transport."""
        return tuple(f"{'tls' if self.is_tls else 'tcp'}://{host}" for host in self.hosts)


def is_url(text: str) -> bool:
    """Tell whether a text begins as one of these URLs."""
    scheme, separator, _ = text.lstrip().partition("://")
    return bool(separator) and scheme.lower() in SCHEMES


def url_text(addresses: Iterable[str], user: str, password: str, authority: str = "") -> str:
    """Return the URL for tls:// addresses; `authority` is PEM, and `user` may be empty."""
    login = f"{quote(user, safe='')}:{quote(password, safe='')}@" if user else ""
    hosts = ",".join(address.rpartition("://")[2] for address in addresses)
    blocks = re.findall(f"{_BEGIN}(.*?){_END}", authority, re.DOTALL)
    ca = ".".join(base64.urlsafe_b64encode(base64.b64decode(block)).decode() for block in blocks)
    return f"coords://{login}{hosts}" + (f"?ca={ca.replace('=', '')}" if ca else "")


def file_text(addresses: Iterable[str], user: str, password: str, authority: str) -> str:
    """Return the content of a connection file; arguments as for `url_text`."""
    return f"{url_text(addresses, user, password)}\n{authority}"


def read_connection(value: str) -> ConnectionUrl:
    """Return what a URL or the connection file at a path says.

    Raises:
        Misuse: the file cannot be read, or the URL is malformed or has no host.
    """
    if is_url(value):
        return _of_cluster(value)
    path = os.path.expanduser(value)
    first, _, rest = read_text_file(path, _FILE_BYTES_MAX, is_secret=True).partition("\n")
    if not is_url(first):
        raise Misuse(
            f"{path} is not a connection file: its first line does not begin with coords://"
        )
    try:
        url = _of_cluster(first)
    except Misuse as error:
        raise Misuse(f"{path}: {error}") from None
    access: dict[str, Any] = dict(url.access)
    lasting = lasting_path(path)
    for name in access.keys() & _FILE_OPTIONS:
        if not access[name].startswith(_BEGIN):
            access[name] = os.path.join(os.path.dirname(lasting), access[name])
    if _BEGIN in rest:
        access["cacert"] = lasting or rest[rest.index(_BEGIN) :]
    if lasting and access.pop("password", None):
        access["password_file"] = lasting
    return attrs.evolve(url, access=access)


def _of_cluster(text: str) -> ConnectionUrl:
    url = parse_url(text)
    if not url.hosts:
        raise Misuse("a coord:// URL needs a host, as in coords://USER:PASSWORD@10.0.0.1:7412")
    if url.path:
        raise Misuse(
            "only Celery's coord:// URLs have a path: select a job space with space= or "
            "--space, and percent-encode a / in a password"
        )
    if not url.is_tls and url.access.keys() & _FILE_OPTIONS:
        raise Misuse("a URL with certificates must begin with coords://, which uses TLS")
    return url


def parse_url(urls: str | Iterable[str]) -> ConnectionUrl:
    """Parse the URLs of one cluster.

    Args:
        urls: `coord://[USER:PASSWORD@]HOST[:PORT][/PATH][?OPTIONS]`, or several, separated by `;`
            or `,`. Only the first needs a scheme. The options are `ca`, the files `cacert`, `cert`
            and `key`, and `verify`.

    Raises:
        Misuse: the scheme or an option is unknown, or a host is malformed.
    """
    given = [urls] if isinstance(urls, str) else list(urls)
    hosts: list[str] = []
    access: dict[str, Any] = {}
    path = ""
    is_tls = False
    parts = [part.strip() for url in given for part in re.split("[;,]", url) if part.strip()]
    for number, url in enumerate(parts):
        scheme, split = _split(url, is_first=number == 0)
        if scheme and scheme not in SCHEMES:
            raise Misuse(f"the scheme of a URL is {scheme!r}, not one of {SCHEMES}")
        is_tls = is_tls or scheme == "coords"
        host = split.netloc.rpartition("@")[2]
        if host and ":" not in host.rpartition("]")[2]:
            host += f":{DEFAULT_PORT}"
        if host and host not in hosts:
            hosts.append(host)
        path = unquote(split.path.strip("/")) or path
        if split.username:
            access["user"] = unquote(split.username)
        if split.password:
            access["password"] = unquote(split.password)
        access.update(_query_access(split.query))
    return ConnectionUrl(tuple(hosts), is_tls, access, path)


def _split(url: str, *, is_first: bool) -> tuple[str, SplitResult]:
    """Return the scheme, if there is one, and the other parts of a URL with one host."""
    scheme_match = re.match(r"([\w+.-]+)://", url)
    try:
        parts = urlsplit(f"//{url[scheme_match.end() :] if scheme_match else url}")
        is_valid = parts.port is not None or not parts.netloc.endswith(":")
        # A password that was cut at one of the characters below leaves its @ behind.
        is_cut = "@" in parts.fragment or any(
            "@" in pair and pair.partition("=")[0] not in _FILE_OPTIONS
            for pair in parts.query.split("&")
        )
        is_cut |= bool(re.search(r"@[^/]+:[0-9]+(/|$)", parts.path))
        is_cut |= not (scheme_match or is_first) and bool(parts.username) and parts.password is None
    except ValueError:
        is_valid = is_cut = False
    if is_cut or not is_valid:
        raise Misuse(
            "a coord:// URL has a malformed host or port; "
            "in a password, the characters , ; / ? # [ ] must be percent-encoded"
        )
    return scheme_match[1].lower() if scheme_match else "", parts


def _query_access(query: str) -> dict[str, Any]:
    options = dict(parse_qsl(query.replace("+", "%2B")))  # only forms write a space as +
    if unknown := options.keys() - {*_FILE_OPTIONS, "ca", "verify"}:
        raise Misuse(f"unknown option {min(unknown)!r} in a coord:// URL")
    access: dict[str, Any] = {name: options[name] for name in _FILE_OPTIONS if name in options}
    if "ca" in options:
        access["cacert"] = "".join(map(_pem, options["ca"].split(".")))
    if "verify" in options:
        access["verify"] = options["verify"].lower() not in ("0", "false", "no")
    return access


def _pem(packed: str) -> str:
    try:
        der = decode_base64(f"{packed}==")
    except ValueError:
        der = b""
    # A certificate is a sequence that begins with its length, in two bytes.
    if der[:2] != b"\x30\x82" or int.from_bytes(der[2:4]) != len(der) - 4:
        raise Misuse(
            "the ca option of a coord:// URL is not a complete certificate; was the URL truncated?"
        )
    return "\n".join((_BEGIN, *textwrap.wrap(base64.b64encode(der).decode(), 64), _END, ""))
