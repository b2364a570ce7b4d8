"""The files and services of a server. Nothing is written here."""

import ipaddress
import re
import sys
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from importlib import resources
from pathlib import Path
from urllib.parse import quote

import attrs
import tomlkit

from coord.certificates.issuer import Pair, issue_member, issue_server
from coord.client.config.url import file_text
from coord.errors import Misuse
from coord.server_setup.layout import (
    ALERTS,
    CONSOLE_ACCOUNT,
    MEMBER_ACCOUNT,
    PAGE,
    WORKER_ACCOUNT,
    Machine,
)

PORT = 7411
CERTIFICATE_DAYS = 365
BACKUP_UNIT = "coord-backup-follow"
CONSOLE_UNIT = "coord-console"
WORKER_UNIT = "coord-worker@app"
ALERTS_UNIT = "coord-alerts"
_CONSOLE_OFFSET = 69  # 7480 beside 7411
_DEFAULT_SPACE = "coord/"
_GRACE_S = 60  # TimeoutStopSec of the worker's unit leaves room for it
_READERS = {"worker": WORKER_ACCOUNT, "backup": MEMBER_ACCOUNT}
_STOP_BEFORE_BACKUP = f"""\
# Units stop in the reverse order of their start, so the backup saves this one's last writes.
[Unit]
After={BACKUP_UNIT}.service
"""
_LOOPBACK = ("localhost", "127.0.0.1", "::1")


@attrs.frozen
class Entry:
    """A file, or a folder if it has no content; `owner` is a system user, or "" for this one.

    `joins_until` is another file that the setup creates. If that is still missing, an existing file
    at `path` is the operator's own, and the content is added to it.
    """

    path: Path
    purpose: str
    content: bytes | None = attrs.field(default=None, repr=False)
    mode: int = 0o644
    owner: str = "root"
    joins_until: Path | None = None


@attrs.frozen(kw_only=True)
class Server:
    """What a machine shall run.

    Attributes:
        name: name of its member.
        host: the name or IP address at which others reach it.
        names: further hosts for its certificates.
        authority: signs its certificates.
        passwords: of the cluster's users, by name.
        port: for other members. Clients use the next one.
        join: peer addresses of a running cluster. Without them, the member only starts from a
            data folder that exists: a lost disk must not become an empty store without log-ins.
        others: client addresses of the other members.
        app: the application of its worker; "" for no worker.
        app_dir: the worker's folder.
        space: the job space of the console.
        backup: folder or URL of the continuous backup; "" for the machine's default.
        has_console: whether it serves the console.
        alerts: the URLs to which it sends alerts.
    """

    name: str
    host: str
    authority: Pair = attrs.field(repr=False)
    passwords: Mapping[str, str] = attrs.field(repr=False)
    port: int = PORT
    names: tuple[str, ...] = ()
    join: tuple[str, ...] = ()
    others: tuple[str, ...] = ()
    app: str = ""
    app_dir: Path = Path("/srv/app")
    space: str = _DEFAULT_SPACE
    backup: str = ""
    has_console: bool = True
    alerts: tuple[str, ...] = attrs.field(default=(), repr=False)

    @property
    def peer(self) -> str:
        """Its address for members."""
        return f"tls://{_host_port(self.host, self.port)}"

    @property
    def client(self) -> str:
        """Its address for clients."""
        return f"tls://{_host_port(self.host, self.port + 1)}"

    @property
    def page(self) -> str:
        """The URL of its console."""
        return f"https://{_host_port(self.host, self.port + _CONSOLE_OFFSET)}"

    @property
    def listen_host(self) -> str:
        """Where it listens."""
        return listen_host_of(self.host)

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports that it listens on."""
        page = (self.port + _CONSOLE_OFFSET,) if self.has_console else ()
        return (self.port, self.port + 1, *page)

    @property
    def services(self) -> tuple[str, ...]:
        """The units to enable, the member first."""
        return (
            f"coord@{self.name}",
            *(BACKUP_UNIT, "coord-backup-verify.timer", "coord-cert-renew.timer"),
            "coord-passwords",
            *((CONSOLE_UNIT,) if self.has_console else ()),
            *((WORKER_UNIT,) if self.app else ()),
            *((ALERTS_UNIT,) if self.alerts else ()),
        )


def plan(machine: Machine, server: Server) -> list[Entry]:
    """Return all files and folders of a server, with new certificates.

    Raises:
        Misuse: a name or path is invalid in a unit, or the authority cannot sign.
    """
    if not re.fullmatch(r"(?!worker-)\w[\w.-]*", server.name, re.ASCII):
        raise Misuse(
            f"name {server.name!r}: it is used in file names, so it allows only letters, digits "
            "and . _ -, and must not begin with worker-"
        )
    return [
        *_certificates(machine, server),
        *_connections(machine, server),
        *_settings(machine, server),
        *_units(machine, server),
    ]


def files_by_option(machine: Machine, server: Server) -> dict[str, tuple[str, list[Path]]]:
    """Return, by field of `Server`, its value as it is written and the files that have it."""
    backups = [machine.units / f"coord-backup-{action}.service" for action in ("follow", "verify")]
    return {
        "app": (server.app, [machine.etc / "worker-app.toml"]),
        "app_dir": (str(server.app_dir), [machine.units / "coord-worker@.service"]),
        "space": (server.space, [machine.etc / "console.env"]),
        "backup": (_backup_place(machine, server), backups),
    }


def listen_host_of(host: str) -> str:
    """Return where a server listens. A name may stand for an address that is not its own."""
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return "0.0.0.0"


def bracketed(host: str) -> str:
    """Return a host for HOST:PORT, with an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host else host


def _certificates(machine: Machine, server: Server) -> Iterator[Entry]:
    authority = server.authority
    hosts = (server.host, *server.names, *_LOOPBACK)
    now = datetime.now(UTC).replace(microsecond=0)
    member = issue_member(authority, server.name, hosts, now, CERTIFICATE_DAYS)
    page = issue_server(authority, "console", hosts, now, CERTIFICATE_DAYS)
    for name, pair, owner in (
        ("ca", authority, "root"),
        ("member", member, MEMBER_ACCOUNT),
        ("console", page, CONSOLE_ACCOUNT),
    ):
        whose = "the authority" if name == "ca" else f"the {name}"
        yield Entry(machine.tls / f"{name}.key", f"key of {whose}", pair.key, 0o600, owner)
        yield Entry(machine.tls / f"{name}.crt", f"certificate of {whose}", pair.certificate)


def _connections(machine: Machine, server: Server) -> Iterator[Entry]:
    addresses = (server.client, *server.others)
    authority = server.authority.certificate.decode()
    for user, password in server.passwords.items():
        text = file_text(addresses, user, password, authority).encode()
        owner = _READERS.get(user, "root")
        yield Entry(machine.connection(user), f"connection of the user {user}", text, 0o600, owner)
    text = file_text(addresses, "", "", authority).encode()
    yield Entry(machine.connection(PAGE), "connection of the console, without a user", text)


def _settings(machine: Machine, server: Server) -> Iterator[Entry]:
    certificate = machine.tls / "member.crt"
    key = machine.tls / "member.key"
    member: dict[str, object] = {
        "listen-peer": f"tls://{_host_port(server.listen_host, server.port)}",
        "listen-client": f"tls://{_host_port(server.listen_host, server.port + 1)}",
        "advertise-peer": server.peer,
        "advertise-client": server.client,
        **({"join": ",".join(server.join)} if server.join else {}),
        # Clients log in with passwords; only members need certificates.
        "cert-file": certificate,
        "key-file": key,
        "peer-cert-file": certificate,
        "peer-key-file": key,
        "peer-trusted-ca-file": machine.tls / "ca.crt",
    }
    yield Entry(machine.settings(server.name), "settings of the member", _toml("serve", member))
    backup = _environment_file(COORD_ENDPOINTS=machine.connection("backup"))
    unit = machine.units / f"{BACKUP_UNIT}.service"
    yield Entry(machine.etc / "backup.env", "backup environment", backup, 0o600, "root", unit)
    if "://" not in server.backup:
        folder = Path(_backup_place(machine, server))
        yield Entry(folder, "continuous backup", None, 0o700, MEMBER_ACCOUNT)
    if server.has_console:
        console = _environment_file(
            COORD_ENDPOINTS=machine.connection(PAGE),
            COORD_SPACE=server.space,
            LISTEN=_host_port(server.listen_host, server.port + _CONSOLE_OFFSET),
            NAME=server.host,
        )
        yield Entry(machine.etc / "console.env", "console environment", console, 0o600)
    if server.alerts:
        yield alerts_environment(machine, server)
    if server.app:
        settings = {"app": server.app, "queues": "*", "grace": _GRACE_S, "preload": True}
        worker = _toml("worker", settings)
        yield Entry(file := machine.etc / "worker-app.toml", "settings of the worker", worker)
        variables = _environment_file(COORD_ENDPOINTS=machine.connection("worker"))
        yield Entry(file.with_suffix(".env"), "job environment", variables, 0o600, "root", file)


def alerts_environment(machine: Machine, server: Server) -> Entry:
    """Return the environment file of `coord alerts`."""
    content = receivers_line(server.alerts) + _environment_file(
        COORD_ENDPOINTS=machine.connection(ALERTS),
        COORD_SPACE=machine.space or server.space,
        COORD_ALERTS_NAME=server.host,
        COORD_ALERTS_CONSOLE_URL=server.page if server.has_console else "",
    )
    return Entry(machine.etc / "alerts.env", "alerts environment", content, 0o600)


def receivers_line(urls: tuple[str, ...]) -> bytes:
    """Return the line of that file that lists the receivers."""
    encoded = (re.sub(r"[\s']", lambda match: quote(match[0]), url.strip()) for url in urls)
    return f"COORD_ALERTS_TO='{' '.join(encoded)}'\n".encode()


def _units(machine: Machine, server: Server) -> Iterator[Entry]:
    place = _backup_place(machine, server)
    mounts = "" if "://" in place else f"RequiresMountsFor={place}\n"
    changes = {
        "RequiresMountsFor=/var/backups/coord-continuous\n": mounts,
        "/var/backups/coord-continuous": place,
        "/srv/app": _check_unquoted(server.app_dir),
        # Units stop in the reverse order, so the member still takes the results of the last jobs.
        "After=network-online.target": f"After=network-online.target coord@{server.name}.service",
    }
    yield member_unit(machine)
    for service in server.services[1:]:
        stem = re.sub(r"(?<=@).*|\.timer", "", service)
        yield _unit(machine, f"{stem}.service", changes)
        if service.endswith(".timer"):
            yield _unit(machine, service, changes)
        if service in (CONSOLE_UNIT, WORKER_UNIT):
            # A file of its own, because a repeated setup never changes an existing unit.
            drop_in = machine.units / f"{stem}.service.d/stop-before-backup.conf"
            yield Entry(drop_in, "shutdown order", _STOP_BEFORE_BACKUP.encode())


def member_unit(machine: Machine) -> Entry:
    """Return the unit of the member, which is the same whatever else a machine runs."""
    return _unit(machine, "coord@.service", {})


def _unit(machine: Machine, name: str, own_changes: Mapping[str, str]) -> Entry:
    changes = {
        "/opt/coord/bin/coord": _program(machine),
        "/opt/coord/bin": _check_unquoted(Path(sys.executable).parent),
        "/etc/coord": _check_unquoted(machine.etc),
        "/var/lib/coord": _check_unquoted(machine.data("")),
        **own_changes,
    }
    shipped = (resources.files("coord.server_setup") / "units" / name).read_text()
    # In one pass, so that no new path is taken for an old one.
    text = re.sub("|".join(map(re.escape, changes)), lambda old: changes[old[0]], shipped)
    return Entry(machine.units / name, "unit", text.encode())


def _backup_place(machine: Machine, server: Server) -> str:
    is_url = "://" in server.backup
    return _check_unquoted(
        server.backup if is_url else Path(server.backup or machine.backups).absolute()
    )


def _program(machine: Machine) -> str:
    """Return the command of the installation that runs this code."""
    python = Path(sys.executable)
    for path in (python, python.resolve(), Path(__file__)):
        if machine.is_real and path.parts[1] in ("home", "root"):
            raise Misuse(
                f"services cannot run {path}, which is in a home folder. Install Python and coord "
                "under /opt; on Debian or Ubuntu, run this in a checkout of coord: "
                "sh deploy/install-python.sh && /opt/python3.15/bin/python3 -m venv --clear "
                "/opt/coord && /opt/coord/bin/pip install '.[console]'"
            )
    script = python.with_name("coord")
    return _check_unquoted(script) if script.exists() else f"{_check_unquoted(python)} -m coord.cli"


def _check_unquoted(value: object) -> str:
    """Return a value for a unit or a file of variables, where it stands without quotes."""
    if not re.fullmatch(r"[^\s%$'\"\\;#]*", text := str(value)):
        shown = "the URL" if "://" in text else repr(text)  # a URL may contain a password
        raise Misuse(
            f"{shown} is invalid in a systemd unit: it has a space, a quote or one of % $ \\ ; #"
        )
    return text


def _environment_file(**values: object) -> bytes:
    return "".join(f"{name}={_check_unquoted(value)}\n" for name, value in values.items()).encode()


def _toml(table: str, values: Mapping[str, object]) -> bytes:
    plain = {
        name: str(value) if isinstance(value, Path) else value for name, value in values.items()
    }
    return tomlkit.dumps({table: plain}).encode()


def _host_port(host: str, port: int) -> str:
    return f"{bracketed(host)}:{port}"
