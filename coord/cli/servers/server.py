"""`coord server`: prepares a machine for production."""

import os
import re
import shutil
import socket
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from coord.certificates.certificate import fingerprint
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.certificates.hosts import plain_host
from coord.certificates.issuer import make_authority
from coord.cli.backups.backup_source import PathOrUrl, point_options
from coord.cli.backups.restore_preview import hold_option
from coord.cli.security.cert import AUTHORITY_DAYS
from coord.cli.security.password_conversion import convert_passwords
from coord.cli.security.server_passwords import ServerPasswords
from coord.cli.servers.alerts_setup import (
    apply_alerts,
    changed_receivers,
    check_receivers,
    with_alerts_user,
)
from coord.cli.servers.founding import add_users
from coord.cli.servers.machine_options import root_option, service_options
from coord.cli.servers.readiness import start, wait_until_working
from coord.cli.servers.server_connection import connection
from coord.cli.settings_file import read_settings
from coord.client.passwords import generate_password
from coord.errors import Misuse
from coord.process.directory_sync import sync_directory_at
from coord.server_setup import writer
from coord.server_setup.address import moved_files, wider_certificates
from coord.server_setup.layout import USERS, Machine
from coord.server_setup.plan import (
    CONSOLE_UNIT,
    PORT,
    Entry,
    Server,
    bracketed,
    files_by_option,
    plan,
)
from coord.server_setup.services import follow_address, systemctl
lazy from coord.backup.archive import Archive
lazy from coord.cli.backups import snapshot

_NAME = "n1"
_LOGIN_MS = 60_000


@click.group(name="server")
def server() -> None:
    """Prepare a machine for production, and connect programs to it.

    \b
    Example:
        coord server set-up --host 10.0.0.1 --dry-run
    """


server.add_command(connection)


@server.command(name="set-up")
@click.option(
    "--host", "hosts", multiple=True,
    help="The name or IP address at which others reach this machine. Needed only once, or to "
    "change it. Repeat it for further names in the certificates.",
)  # fmt: skip
@click.option("--name", help=f"Name of the member. Default: {_NAME}.")
@click.option(
    "--port", type=click.IntRange(1, 65_000),
    help=f"Port for members. Clients use the next, and the console PORT + 69. Default: {PORT}.",
)  # fmt: skip
@service_options
@click.option(
    "--alerts", metavar="URL", multiple=True, envvar="COORD_ALERTS_TO",
    help="Send alerts to this URL; see `coord alerts`. Can be repeated, and replaces earlier "
    "URLs. Default: COORD_ALERTS_TO.",
)  # fmt: skip
@click.option(
    "--from", "source", metavar="BACKUP", type=PathOrUrl(exists=True),
    help="Load the initial data from a snapshot file or a continuous backup.",
)  # fmt: skip
@point_options
@hold_option
@click.option("--dry-run", is_flag=True, help="Only show what would be written.")
@root_option
def set_up(
    machine: Machine,
    hosts: tuple[str, ...],
    name: str | None,
    port: int | None,
    services: dict[str, Any],
    alerts: tuple[str, ...],
    source: str | None,
    dry_run: bool,
    **point: Any,
) -> None:
    """Set up this machine as a secure server.

    Configures TLS, login, a backup, the console and a worker.

    The command writes certificates, a connection file for each user, settings and systemd units,
    and starts the services. The member requires login from its first start. The command succeeds
    only when all services are working and the backup has saved.

    You can run it again, for example to add a worker, to change the address or to add a name. Data,
    passwords and your edits are kept. To add a machine to a cluster, use `coord member invite`
    instead.

    \b
    Example:
        coord server set-up --host 10.0.0.1 --dry-run
    """
    if machine.is_real and not dry_run and os.geteuid() != 0:
        raise click.UsageError("run it as root, or choose another folder with --root")
    if source is None and any(
        point.get(option) is not None for option in ("until", "revision", "cluster")
    ):
        raise click.UsageError("--until, --revision and --cluster need --from")
    check_receivers(alerts)
    wanted = _server_from_options(machine, hosts, name, port, {**services, "alerts": alerts})
    wanted = wanted if dry_run else with_alerts_user(machine, wanted)
    data = machine.data(wanted.name)
    unfinished = data.with_name(f"{data.name}.new")
    is_new = _needs_data(machine, wanted, unfinished)
    if source is not None and not is_new:
        raise Misuse(
            f"{data} already contains data. Omit --from, or replace the data: coord member restore"
        )
    if is_new:
        hint = "--host must be this machine's name or address. For other ports, use --port"
        refuse_unusable_ports(wanted, hint)
    entries = beside_kept_files(machine, wanted, plan(machine, wanted))
    refuse_unusable_backup(wanted)
    changed = wider_certificates(machine, (wanted.host, *wanted.names))
    has_moved = (before := _existing_member(machine).get("host", wanted.host)) != wanted.host
    if has_moved:
        _refuse_foreign_address(machine, wanted, before)
        changed += moved_files(machine, wanted.name, before, wanted.host)
    show(entries, [*changed, *changed_receivers(machine, wanted)], dry_run=dry_run)
    if dry_run:
        return
    if is_new:
        writer.make_folder(data.parent)
        unfinished.mkdir(mode=0o700, exist_ok=True)
    writer.write(machine, entries)
    _change(machine, wanted, changed, has_moved=has_moved)
    apply_alerts(machine, wanted)
    if is_new:
        _create_data(machine, wanted, unfinished, source, point)
    if (started := start(machine, wanted)) is not None:
        wait_until_working(machine, wanted, started)
    elif has_moved:
        click.echo(f"once it runs again: coord member move {wanted.name} {wanted.peer}", err=True)
    convert_passwords(ServerPasswords(machine, _LOGIN_MS))
    click.echo(next_steps(machine, wanted))


def _change(machine: Machine, wanted: Server, changed: list[Entry], *, has_moved: bool) -> None:
    """Replace files, and restart the services that read them only when they start."""
    for entry in changed:
        writer.put(machine, entry)
    if has_moved:
        follow_address(machine)  # first: the last jobs report to the old address
        systemctl(machine, "restart", wanted.services[0])
    elif changed and (machine.units / f"{CONSOLE_UNIT}.service").exists():
        systemctl(machine, "try-restart", CONSOLE_UNIT)


def _refuse_foreign_address(machine: Machine, wanted: Server, before: str) -> None:
    """Refuse an address at which the member would have to listen, and cannot."""
    settings = read_settings(str(machine.settings(wanted.name)), "serve")
    if f"{bracketed(before)}:" in str(settings.get("listen-peer")):
        hint = "The first --host is the address of this machine; others are only certificate names"
        refuse_unusable_ports(wanted, hint, ports=(0,))  # its own services hold the real ones


def refuse_unusable_backup(wanted: Server) -> None:
    """Refuse a bucket whose package is not installed."""
    if "://" in wanted.backup:
        Archive(wanted.backup)


def _server_from_options(
    machine: Machine,
    hosts: tuple[str, ...],
    name: str | None,
    port: int | None,
    services: dict[str, Any],
) -> Server:
    """Return the server that the options describe, with all that the machine has already."""
    known = _existing_member(machine)
    plain = tuple(map(plain_host, hosts))
    for option, value in (("name", name), ("port", port)):
        if value is not None and known.get(option, value) != value:
            raise Misuse(
                f"this machine was set up with --{option} {known[option]}, which cannot be changed"
            )
    typed = {"name": name, "host": plain and plain[0], "names": plain[1:], "port": port}
    given = {"name": _NAME, **known, **{key: value for key, value in typed.items() if value}}
    if "host" not in given:
        raise click.UsageError(
            "give --host: the name or IP address at which others reach this machine"
        )
    folder = CertificateFolder(machine.tls)
    if any(
        folder.certificate_file(certificate_name).exists()
        for certificate_name in ("member", AUTHORITY)
    ):
        authority = folder.read(AUTHORITY)
    else:
        authority = make_authority(datetime.now(UTC).replace(microsecond=0), AUTHORITY_DAYS)
    passwords = machine.passwords()
    if writer.is_empty(
        machine.data(given["name"])
    ):  # a later password would be unknown to the data
        passwords = {user: generate_password() for user in USERS} | passwords
    return Server(authority=authority, passwords=passwords, **given, **services)


def _existing_member(machine: Machine) -> dict[str, Any]:
    """Return the name, host and port of the machine's member, if it has one."""
    if (name := machine.member_name()) is None:
        return {}
    if not machine.connection("root").exists():
        raise Misuse(
            f"{machine.settings(name)} belongs to a member that was set up manually. To keep "
            "its data, save it with `coord snapshot save`, stop the member, move its settings "
            "and data folder away, and pass the file to --from"
        )
    settings = read_settings(str(machine.settings(name)), "serve")
    peer = str(settings.get("advertise-peer") or settings.get("listen-peer"))
    return {"name": name, "host": plain_host(peer), "port": int(peer.rpartition(":")[2])}


def _needs_data(machine: Machine, wanted: Server, unfinished: Path) -> bool:
    """Tell whether the member's data are yet to be made; refuse foreign and lost ones."""
    data = machine.data(wanted.name)
    is_prepared = machine.settings(wanted.name).exists()
    if not writer.is_empty(data):
        if not is_prepared:
            raise Misuse(f"{data} has data without settings; move it away, and pass it to --from")
        return False
    if is_prepared and not unfinished.exists():
        raise Misuse(
            f"the data in {data} is missing. Recover it from the other members with `coord member "
            "rejoin`, or from a backup with `coord member restore`"
        )
    if data.is_mount():
        raise Misuse(f"{data} is the root of a volume; mount that at {data.parent} instead")
    return True


def refuse_unusable_ports(wanted: Server, hint: str, ports: tuple[int, ...] = ()) -> None:
    """Refuse a server that cannot listen on this machine, with a hint at what helps."""
    family = socket.AF_INET6 if ":" in wanted.listen_host else socket.AF_INET
    for port in ports or wanted.ports:
        try:
            socket.create_server((wanted.listen_host, port), family=family).close()
        except OSError as error:
            why = os.strerror(error.errno or 0)
            where = f"port {port} of {wanted.listen_host}" if port else wanted.listen_host
            raise Misuse(f"cannot listen on {where}: {why}. {hint}") from error


def beside_kept_files(machine: Machine, wanted: Server, entries: list[Entry]) -> list[Entry]:
    """Return the entries without the folder of a default that the machine's files replace.

    Raises:
        Misuse: a typed option would have no effect, because files that exist have another value.
    """
    source_of = click.get_current_context().get_parameter_source
    for field, (value, files) in files_by_option(machine, wanted).items():
        word = re.compile(rf"""(?m)^[^#\n]*[ ="']{re.escape(value.rstrip("/"))}/?(?![^\s"'])""")
        others = [
            str(file) for file in files if file.exists() and not word.search(file.read_text())
        ]
        if not others:
            continue
        if value and source_of(field) is not ParameterSource.DEFAULT:
            raise Misuse(
                f"--{field.replace('_', '-')} {value} would have no effect, because another value "
                f"is set in {' and '.join(others)}. Change it there, repeat this command, and "
                "restart the service"
            )
        entries = [entry for entry in entries if str(entry.path) != value]
    return entries


def show(entries: list[Entry], changed: list[Entry], *, dry_run: bool) -> None:
    """Print which of the entries are written, which are changed, and which are kept."""
    listed = {entry.path: entry for entry in (*entries, *changed)}.values()
    new = writer.missing(entries)
    width = max(len(str(entry.path)) for entry in listed)
    for entry in listed:
        verb = "change" if entry in changed else "write" if entry in new else "keep"
        verb = f"would {verb}" if dry_run and verb != "keep" else verb
        click.echo(f"{verb:<{11 if dry_run else 5}} {entry.path!s:<{width}}  {entry.purpose}")


def _create_data(
    machine: Machine, wanted: Server, unfinished: Path, source: str | None, point: dict[str, Any]
) -> None:
    """Make the data beside their place, so that no member ever starts on them without log-ins."""
    folder = unfinished / "empty"
    for left in unfinished.iterdir():  # by an interrupted run
        shutil.rmtree(left)
    add_users(machine, wanted.name, wanted.peer, folder, wanted.space)
    if source is not None:
        # The log-ins go into the snapshot itself. Were they only in the log after it, a member that
        # starts or joins would hold the data without them for a moment.
        users = folder
        folder = unfinished / "restored"
        click.get_current_context().invoke(
            snapshot.restore,
            source=source,
            name=wanted.name,
            data_dir=folder,
            initial_cluster=f"{wanted.name}={wanted.peer}",
            keep_log_ins=users,
            new_root_password_file=str(machine.connection("root")),
            **point,
        )
        add_users(machine, wanted.name, wanted.peer, folder, wanted.space)
    writer.hand_over(machine, folder)
    folder.replace(machine.data(wanted.name))
    sync_directory_at(unfinished.parent)
    shutil.rmtree(unfinished)


def next_steps(machine: Machine, wanted: Server) -> str:
    """Return how people and programs reach a server."""
    lines = [
        f"\n{wanted.name} is set up at {wanted.client}, with TLS and login",
        f"commands here:  export COORD_ENDPOINTS={machine.connection('root')}",
        "programs:       coord server connection app --out app.conn",
    ]
    if wanted.has_console:
        password = "coord server connection console --only-password"
        lines.append(f"console:        {wanted.page}, user console; {password}")
        lines.append(f"its SHA-256:    {fingerprint((machine.tls / 'console.crt').read_bytes())}")
    return "\n".join(lines)
