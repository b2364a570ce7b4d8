"""`coord member restore`: other data for this machine's member, with all else as it was."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from coord.auth.places import STAMP
from coord.certificates.hosts import plain_host
from coord.cli.backups.backup_source import PathOrUrl, point_options
from coord.cli.backups.restore_preview import hold_option
from coord.cli.members import invitation
from coord.cli.members.local_member import LocalMember
from coord.cli.members.operator import ASK_MS, Operator, as_operator, check_services, wait_option
from coord.cli.members.restored_users import Keys, requires_log_ins, restored_users
from coord.cli.members.service import client_option, note_members, peer_option
from coord.cli.security import server_passwords
from coord.cli.security.server_passwords import ServerPasswords
from coord.cli.servers.founding import UserChanges, add_users
from coord.client import ops
from coord.config import NodeConfig, parse_initial_cluster
from coord.errors import CoordError, Corruption, ErrorCode, Misuse, Refused
from coord.protocol.requests import RangeReply, StatusReply
from coord.server_setup import writer
from coord.server_setup.address import moved_files, wider_certificates
from coord.server_setup.services import follow_address, systemctl_of
from coord.transport.addresses import secured
from coord.wal.disk import ReadOnlyDisk
from coord.wal.identity import IDENTITY_NAME
from coord.wal.origin import ORIGIN_NAME, decode_origin
lazy from coord.cli.backups import snapshot, snapshot_folder
lazy from coord.cli.backups.snapshot_folder import read_folder
lazy from coord.node.clients.guard import read_auth_keys

_OF_ACCESS = (STAMP, server_passwords.PREFIX, invitation.PREFIX.encode())


@click.command(name="restore")
@click.argument(
    "source", metavar="[BACKUP]", required=False, type=PathOrUrl(exists=True, allow_dash=True)
)
@point_options
@hold_option
@click.option(
    "--majority-lost", is_flag=True,
    help="Restore from this member's data instead of BACKUP, when the others are permanently "
"lost.",
)  # fmt: skip
@click.option(
    "--salvage", is_flag=True,
    help="Restore the readable part of this member's damaged data instead of BACKUP.",
)  # fmt: skip
@click.option(
    "--initial-cluster",
    help="Restore all these members from the same BACKUP, n1=tcp://host:port,n2=tcp://host:port. "
    "Default: only this member.",
)
@click.option("--dry-run", is_flag=True, help="Only check BACKUP, and show what would run again.")
@peer_option
@client_option
@wait_option
@as_operator
def restore(
    operator: Operator,
    source: str | None,
    initial_cluster: str | None,
    peer: str | None,
    client: str | None,
    wait_ms: int,
    **how: Any,
) -> None:
    """Restore BACKUP as a new cluster on this machine.

    BACKUP is a file from `coord snapshot save` or the location of a continuous backup. It is
    verified before the member is stopped. Stop the other members first, or the command exits after
    the verification. Afterwards, run `coord member rejoin` on each of them.

    Certificates and settings are kept. The users created by `coord server set-up` keep their
    current passwords, and removed ones stay removed. Other users come from the backup.

    If the member requires login and the backup does not, the member's users are kept. If there are
    none to keep and you pass credentials, the restore is rejected. The old data is kept as
    NAME.old.

    \b
    Example:
        coord member restore /var/backups/coord-continuous --until 14:02:59
    """
    member = operator.member
    if (source is None) != (how["majority_lost"] or how["salvage"]):
        raise click.UsageError("give either BACKUP, or --majority-lost or --salvage")
    has_services = _has_services(member)
    changes = member.moved(peer, client)
    config = member.config(changes)
    initial_cluster = initial_cluster or f"{member.name}={config.advertise_peer}"
    is_alone = len(parse_initial_cluster(initial_cluster)) == 1
    if member.is_prepared and not is_alone:
        raise click.UsageError(
            "omit --initial-cluster, and let the other members rejoin: a server created with "
            "`coord server set-up` is restored alone"
        )
    operator.refuse_plain(config)
    fresh = member.data.with_name(f"{member.name}.restored")
    passwords = _stop_for_new_data(fresh, operator, config, source, initial_cluster, how)
    is_foreign = _cluster_of(member.data) not in (0, _cluster_of(fresh))
    if aside := member.set_data_aside():
        click.echo(f"its old data is in {aside}")
    member.take_data(fresh)
    for user, password in passwords.items():
        ServerPasswords(member.machine).write(user, password)
    founding = None if member.is_prepared else initial_cluster  # add_users has founded it
    _follow_move(member, config)
    member.change({**changes, "initial-cluster": founding, "join": None})
    operator.service("enable", "--now")
    if is_foreign:
        click.echo(
            "note: the backup is from another cluster. Restart all programs, and use an "
            "empty folder for the continuous backup",
            err=True,
        )
    if is_alone and has_services:
        try:
            operator.wait(config, wait_ms, ErrorCode.LOG_IN_FAILED)
        except Refused as error:
            click.echo(
                "note: the member is running with the users from the backup, but this command "
                f"could not log in: {error}",
                err=True,
            )
        # Or it would one day found an empty cluster without log-ins on a new disk.
        member.change({"initial-cluster": None})
        click.echo(f"on each other member: coord member rejoin --via {config.advertise_client}")


def _has_services(member: LocalMember) -> bool:
    """Tell whether systemd runs it. In containers, the operator must have stopped it."""
    if systemctl_of(member.machine) is not None or not member.is_prepared:
        check_services(member.machine)
        return True
    if member.has_data:
        ReadOnlyDisk(str(member.data)).close()  # refused while a member has the folder
    return False


def _follow_move(member: LocalMember, config: NodeConfig) -> None:
    """Let the certificates and services of a prepared server have the addresses of `config`."""
    if not (member.is_prepared and member.file.exists()):
        return
    machine = member.machine
    before = member.config().advertise_client
    now = config.advertise_client
    changed = wider_certificates(machine, map(plain_host, (config.advertise_peer, now)))
    if before != now:
        files = moved_files(machine, member.name, plain_host(before), plain_host(now))
        changed += [entry for entry in files if entry.path != member.file]
    for entry in changed:
        writer.put(machine, entry)
    if before != now:
        note_members(member, [now])
        follow_address(machine)


def _stop_for_new_data(
    fresh: Path,
    operator: Operator,
    config: NodeConfig,
    source: str | None,
    initial_cluster: str,
    how: dict[str, Any],
) -> dict[str, str]:
    """Like `_restore_into`; the member is stopped once the backup is known to have the point."""
    member = operator.member
    is_stopped = False

    def stop() -> bool:
        nonlocal is_stopped
        if not is_stopped:
            if member.file.exists():
                _refuse_running_cluster(operator, config)
            operator.service("stop")
            is_stopped = True
        return True

    if source is None or Path(source).resolve() == member.data.resolve():
        if how["dry_run"]:
            raise click.UsageError("--dry-run needs a backup, not the data folder of a member")
        stop()  # its own folder can be read only then
    try:
        return _restore_into(fresh, operator, config, source, initial_cluster, how, stop)
    except CoordError:
        shutil.rmtree(fresh, ignore_errors=True)
        go_on = f"; to continue: systemctl start {member.unit}" if is_stopped else " or stopped"
        click.echo(f"nothing was changed{go_on}", err=True)
        raise


def _refuse_running_cluster(operator: Operator, config: NodeConfig) -> None:
    """Refuse while other members could go on without this one, as a second cluster."""
    with operator.connect(config) as client:
        answers = client.statuses(timeout=min(operator.timeout_ms, ASK_MS) / 1000).values()
    own = (config.name, secured(config.advertise_peer))
    running = sorted(
        answer.name
        for answer in answers
        if isinstance(answer, StatusReply) and answer.leader and answer.name != config.name
        if any((known.name, secured(known.peer)) == own for known in answer.members)
    )
    if running:
        stop = "; ".join(f"systemctl stop coord@{name}" for name in running)
        raise Misuse(f"other members are still running. Stop each on its machine first: {stop}")


def _object_to_open_data(operator: Operator) -> None:
    """Refuse or warn of data without log-ins, unless the member is known to have run so."""
    is_new = _last_data(operator.member) is None
    if is_new and operator.logs_in:
        raise Misuse(
            "you passed credentials, but the backup does not require login, and this "
            "machine has no users to keep. First run `coord member start` and `coord auth "
            "enable`, or restore without a user or token to allow unauthenticated access"
        )
    if is_new or operator.logs_in:
        click.echo(
            "warning: the restored member requires NO LOGIN: anyone who can reach it can "
            "read and change all data; see `coord auth --help`",
            err=True,
        )


def _restore_into(
    folder: Path,
    operator: Operator,
    config: NodeConfig,
    source: str | None,
    initial_cluster: str,
    how: dict[str, Any],
    when_checked: Callable[[], bool],
) -> dict[str, str]:
    """Make the new data; return the passwords that the files of a prepared server must have."""
    member = operator.member
    changes = UserChanges({})
    server = ServerPasswords(member.machine)

    def amend(pieces: Iterator[bytes], added: Keys, revision: int, lineage: int) -> Keys:
        nonlocal changes
        saved = {**snapshot_folder.keys_in(pieces, _OF_ACCESS), **added}
        last: Keys | None = saved if source is None and not how["salvage"] else None
        if source is not None:
            last = _last_access(member, revision, lineage)
        values, changes, warnings = restored_users(
            member.machine.passwords(),
            saved,
            last if last and requires_log_ins(last) else None,
            server.candidates if server.is_usable else lambda _user, _keys: (),
        )
        for text in warnings:
            click.echo(f"coord: warning: {text}", err=True)
        # They may have been used or withdrawn since.
        return values | {key: b"" for key in saved if key.startswith(invitation.PREFIX.encode())}

    writer.make_folder(folder.parent)
    shutil.rmtree(folder, ignore_errors=True)  # of an earlier attempt
    click.get_current_context().invoke(
        snapshot.restore,
        source=source or str(member.data),
        name=member.name,
        data_dir=folder,
        initial_cluster=initial_cluster,
        cluster_token=config.cluster_token,
        keep_log_ins=_last_data(member) if source else None,
        if_open=None if member.is_prepared else lambda: _object_to_open_data(operator),
        when_checked=when_checked,
        amend=amend if member.is_prepared else None,
        **how,
    )
    if member.is_prepared:
        add_users(member.machine, member.name, config.advertise_peer, folder, member.space, changes)
    return changes.passwords


def _last_access(member: LocalMember, revision: int, lineage: int) -> Keys | None:
    """Return the member's keys of users, unless they are lost or older than a backup."""
    try:
        offline_member = read_folder(member.data)
    except Corruption, Misuse, OSError:  # the warnings of `restored_users` tell what that costs
        return None
    if offline_member.lineage == lineage and offline_member.store.revision < revision:
        return None
    published = offline_member.store.read(ops.get(server_passwords.PREFIX, prefix=True))
    assert isinstance(published, RangeReply), published
    return {kv.key: kv.value for kv in (*read_auth_keys(offline_member.store), *published.kvs)}


def _last_data(member: LocalMember) -> Path | None:
    """Return the folder in which the member has last run; a restored one may never have."""
    earlier = member.data.parent.glob(f"{member.name}.old*")
    folders = (member.data, *sorted(earlier, key=lambda folder: -folder.stat().st_mtime))
    return next((folder for folder in folders if (folder / IDENTITY_NAME).exists()), None)


def _cluster_of(folder: Path) -> int:
    """Return the id by which programs know the cluster of a data folder; 0 if it does not say."""
    try:
        origin = decode_origin((folder / ORIGIN_NAME).read_bytes())
    except OSError, Corruption:
        return 0
    return origin.lineage or origin.cluster
