"""`coord member restore`: other data for this machine's member, with all else as it was."""

import shutil
from pathlib import Path
from typing import Any

import click

from coord.certificates.hosts import plain_host
from coord.cli.backups.backup_source import PathOrUrl, point_options
from coord.cli.members.local_member import LocalMember
from coord.cli.members.operator import ASK_MS, Operator, as_operator, check_services, wait_option
from coord.cli.members.service import client_option, note_members, peer_option
from coord.cli.servers.founding import add_users
from coord.config import NodeConfig, parse_initial_cluster
from coord.errors import CoordError, Corruption, ErrorCode, Misuse, Refused
from coord.machine import writer
from coord.machine.address import moved_files, wider_certificates
from coord.machine.services import follow_address, systemctl_of
from coord.protocol.requests import StatusReply
from coord.transport.addresses import secured
from coord.wal.disk import ReadOnlyDisk
from coord.wal.identity import IDENTITY_NAME
from coord.wal.origin import ORIGIN_NAME, decode_origin


@click.command(name="restore")
@click.argument(
    "source", metavar="[BACKUP]", required=False, type=PathOrUrl(exists=True, allow_dash=True)
)
@point_options
@click.option(
    "--hold", is_flag=True, help="Let no worker start a job until `coord backup release`."
)
@click.option(
    "--majority-lost", is_flag=True,
    help="Instead of BACKUP, take the member's own data, because the others are lost for good.",
)  # fmt: skip
@click.option(
    "--salvage", is_flag=True,
    help="Instead of BACKUP, take what is readable of the member's own damaged data.",
)  # fmt: skip
@click.option(
    "--initial-cluster",
    help="Restore all these members from the same BACKUP, n1=tcp://host:port,n2=tcp://host:port. "
    "Default: this one alone.",
)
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
    """Begin a new cluster on this machine with the data of BACKUP.

    BACKUP is a file of `coord snapshot save`, or the place of a continuous backup. Stop the other
    members first, and afterwards run `coord member rejoin` on each.

    Certificates and settings stay. Users are those of the backup; if it requires no log-ins and the
    member did, the member's stay too. If you log in and there are none to keep, it is refused. The
    old data are kept as NAME.old, and are left in place if the backup cannot be used.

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
        raise click.UsageError("leave out --initial-cluster, and let the other members rejoin")
    operator.refuse_plain(config)
    if member.file.exists():
        _refuse_running_cluster(operator, config)
    operator.service("stop")
    fresh = member.data.with_name(f"{member.name}.restored")
    try:
        _restore_into(fresh, operator, config, source, initial_cluster, how)
    except CoordError:
        shutil.rmtree(fresh, ignore_errors=True)
        click.echo(f"nothing was changed; to go on: systemctl start {member.unit}", err=True)
        raise
    is_foreign = _cluster_of(member.data) not in (0, _cluster_of(fresh))
    if aside := member.set_data_aside():
        click.echo(f"its old data are in {aside}")
    member.take_data(fresh)
    founding = None if member.is_prepared else initial_cluster  # add_users has founded it
    _follow_move(member, config)
    member.change({**changes, "initial-cluster": founding, "join": None})
    operator.service("enable", "--now")
    if is_foreign:
        click.echo(
            "note: the backup is of another cluster, so restart all programs, and give a "
            "continuous backup an empty folder",
            err=True,
        )
    if is_alone and has_services:
        try:
            operator.wait(config, wait_ms, ErrorCode.LOG_IN_FAILED)
        except Refused as error:
            click.echo(f"note: it runs with the backup's users, and {error}", err=True)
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
    machine, before, now = member.machine, member.config().advertise_client, config.advertise_client
    changed = wider_certificates(machine, map(plain_host, (config.advertise_peer, now)))
    if before != now:
        files = moved_files(machine, member.name, plain_host(before), plain_host(now))
        changed += [each for each in files if each.path != member.file]
    for entry in changed:
        writer.put(machine, entry)
    if before != now:
        note_members(member, [now])
        follow_address(machine)


def _refuse_running_cluster(operator: Operator, config: NodeConfig) -> None:
    """Refuse while other members could go on without this one, as a second cluster."""
    with operator.connect(config) as client:
        answers = client.statuses(timeout_ms=min(operator.timeout_ms, ASK_MS)).values()
        if operator.logs_in and any(isinstance(each, Refused) for each in answers):
            answers = client.statuses(timeout_ms=operator.timeout_ms).values()  # a slow log-in
    own = (config.name, secured(config.advertise_peer))
    running = sorted(
        each.name
        for each in answers
        if isinstance(each, StatusReply) and each.leader and each.name != config.name
        if any((known.name, secured(known.peer)) == own for known in each.members)
    )
    if running:
        stop = "; ".join(f"systemctl stop coord@{name}" for name in running)
        raise Misuse(f"other members still run. Stop each on its machine first: {stop}")


def _object_to_open_data(operator: Operator) -> None:
    """Refuse or warn of data without log-ins, unless the member is known to have run so."""
    is_new = _last_data(operator.member) is None
    if is_new and operator.logs_in:
        raise Misuse(
            "you log in, but the backup requires no log-ins, and this machine has no users to "
            "keep. First run `coord member start` and `coord auth enable`, or restore without a "
            "user or token to let everybody in"
        )
    if is_new or operator.logs_in:
        click.echo(
            "warning: the restored member requires NO LOG-INS: whoever reaches it can read and "
            "change all data; see `coord auth --help`",
            err=True,
        )


def _restore_into(
    folder: Path,
    operator: Operator,
    config: NodeConfig,
    source: str | None,
    initial_cluster: str,
    how: dict[str, Any],
) -> None:
    from coord.cli.backups import snapshot  # slow to import

    member = operator.member

    def run(**more: Any) -> None:
        shutil.rmtree(folder, ignore_errors=True)  # of an earlier attempt
        click.get_current_context().invoke(
            snapshot.restore,
            source=source or str(member.data),
            name=member.name,
            data_dir=folder,
            initial_cluster=initial_cluster,
            cluster_token=config.cluster_token,
            keep_log_ins=_last_data(member) if source else None,
            **how,
            **more,
        )

    writer.make_folder(folder.parent)
    if not member.is_prepared:
        run(if_open=lambda: _object_to_open_data(operator))
        return
    # The machine's services must be able to log in, whatever passwords the backup has.
    try:
        run(new_root_password_file=str(member.machine.connection("root")))
    except Refused:  # it has no user root
        run()
    add_users(member.machine, member.name, config.advertise_peer, folder, member.space)


def _last_data(member: LocalMember) -> Path | None:
    """Return the folder in which the member has last run; a restored one may never have."""
    earlier = member.data.parent.glob(f"{member.name}.old*")
    folders = (member.data, *sorted(earlier, key=lambda each: -each.stat().st_mtime))
    return next((each for each in folders if (each / IDENTITY_NAME).exists()), None)


def _cluster_of(folder: Path) -> int:
    """Return the id by which programs know the cluster of a data folder; 0 if it does not say."""
    try:
        origin = decode_origin((folder / ORIGIN_NAME).read_bytes())
    except (OSError, Corruption):
        return 0
    return origin.lineage or origin.cluster
