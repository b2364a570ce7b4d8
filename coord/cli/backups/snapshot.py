"""`coord snapshot`: save the store, inspect a snapshot, create a cluster from it."""

import contextlib
import os
import shlex
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from pathlib import Path

import click

import coord
from coord.auth.places import password_key
from coord.auth.records import ROOT
from coord.cli.backups.backup_source import (
    PathOrUrl,
    is_continuous,
    open_archive,
    point_options,
    point_text,
    restore_point,
)
from coord.cli.backups.restore_preview import RestorePreview, hold_option
from coord.cli.backups.snapshot_file import (
    is_standard_output,
    open_backup,
    pieces_of,
    read_pieces,
    save_pieces,
)
from coord.cli.backups.snapshot_folder import (
    check_alone,
    log_ins_to_keep,
    print_offline,
    read_folder,
    requires_log_ins,
    what_is_lost,
    what_is_taken,
)
from coord.cli.connection import with_client
from coord.cli.output import Format, Table, print_result, write_out
from coord.client.auth import kept_password
from coord.client.config.credentials import read_password
from coord.client.snapshot_parts import snapshot_parts
from coord.config import NodeConfig, parse_initial_cluster
from coord.errors import Corruption, ProtocolError, Refused
from coord.process.clock import unix_ms
from coord.store.snapshots.restart import SnapshotSummary, restarted, survey
from coord.store.snapshots.revision_clock import REVISION_BUMP, clock_revision, start_revision
lazy from coord.backup.archive import Archive
lazy from coord.backup.description import Listing
lazy from coord.backup.job_spaces import spaces_of
lazy from coord.backup.replay import Restored
lazy from coord.node.data_folder.offline import OfflineMember
lazy from coord.node.data_folder.restore import restore_member
lazy from coord.store.state_machine import Store
lazy from coord.workers.jobs.fleet.holds import RESTORE
lazy from coord.workers.jobs.keys import Places

Amend = Callable[[Iterator[bytes], Mapping[bytes, bytes], int, int], Mapping[bytes, bytes]]
"""Takes a backup's pieces, the keys added to it, its revision and lineage; returns new values."""


@click.group(name="snapshot")
def snapshot() -> None:
    """Save the store to a file, inspect it, and create a new cluster from it.

    \b
    Example:
        coord snapshot save backup.snap
        coord snapshot status backup.snap
    """


@snapshot.command(name="save")
@click.argument(
    "file", type=click.Path(path_type=Path, dir_okay=False, readable=False, allow_dash=True)
)
@write_out()
@with_client
def save(client: coord.Client, form: Format, file: Path) -> None:
    """Save the store to FILE, at one revision.

    The snapshot contains everything written before the command started: keys with their history,
    leases, claims and cluster time. The node continues to serve requests. FILE appears when it is
    complete, checked and durable, and only its owner can read it.

    FILE may be a named pipe, or - for the standard output. The summary then goes to the standard
    error, and only the exit code tells whether the snapshot is complete.

    \b
    Example:
        coord snapshot save backup.snap
        coord snapshot save - | gzip > backup.snap.gz
    """
    is_piped = is_standard_output(file)
    with contextlib.closing(snapshot_parts(client)) as parts:
        summary = save_pieces(file, (part.chunk for part in parts))
    with contextlib.redirect_stdout(sys.stderr if is_piped else sys.stdout):
        where = "" if is_piped else f" at {file}"
        _print_survey(summary, form, f"snapshot of revision {summary.revision} saved{where}")


@snapshot.command(name="empty")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, readable=False))
def empty(file: Path) -> None:
    """Write a snapshot without keys to FILE.

    Restore it to replace a store with 16-digit revisions that is lost and has no backup. The new
    store then starts above the lost one, so fencing tokens continue to grow. FILE must not exist.

    \b
    Example:
        coord snapshot empty empty.snap
    """
    if file.exists():
        raise coord.Misuse(f"{file} already exists, and may be a backup; choose another name")
    save_pieces(file, Store().snapshot())
    click.echo(f"empty snapshot saved at {file}")


@snapshot.command(name="status")
@click.argument("file", type=click.Path(path_type=Path, exists=True, allow_dash=True))
@write_out()
def status(file: Path, form: Format) -> None:
    """Verify a snapshot file.

    Prints the hash, revision, number of keys and size of FILE.

    FILE can also be the data folder of a stopped member. The command then prints the last log
    position, so that you can compare members. The folder is not changed, and no cluster is needed.
    The exit code is 1 if the file or folder is damaged. Pass - to read standard input.

    \b
    Example:
        coord snapshot status backup.snap -w table
        coord snapshot status /var/lib/coord/n3
    """
    if is_continuous(str(file)):
        raise click.UsageError(f"{file} is a continuous backup: use `coord backup verify`")
    if file.is_dir():
        print_offline(read_folder(file), form)
    else:
        _print_survey(_survey(file, read_pieces(file)), form)


@snapshot.command(name="restore")
@click.argument("source", metavar="FILE", type=PathOrUrl(exists=True, allow_dash=True))
@click.option(
    "--name", required=True, help="Name of the member, one of those in --initial-cluster."
)
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="Data folder for the member. It must not exist yet, or be empty or the root of a new "
    "volume.",
)
@click.option(
    "--initial-cluster",
    required=True,
    help="All members of the new cluster: n1=tcp://host:port,n2=tcp://host:port.",
)
@click.option(
    "--cluster-token",
    default="coord",
    show_default=True,
    help="The --cluster-token that you will pass to `coord serve`.",
)
@click.option(
    "--majority-lost",
    is_flag=True,
    help="Confirm that a majority of members is permanently lost. Required if FILE is a member's "
    "data folder.",
)
@click.option(
    "--salvage",
    is_flag=True,
    help="Treat FILE as a damaged data folder. Restores everything before the first lost log "
    "entry, except keys in damaged blocks.",
)
@click.option(
    "--new-root-password-file",
    metavar="FILE",
    help="Reset a lost root password to the one in this file.",
)
@click.option(
    "--keep-log-ins",
    metavar="FOLDER",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="Data folder of a stopped member. If it requires login and FILE does not, copy its "
    "users and roles, and require login.",
)
@hold_option
@click.option("--dry-run", is_flag=True, help="Only check FILE, and show what would run again.")
@point_options
def restore(
    source: str,
    name: str,
    data_dir: Path,
    initial_cluster: str,
    cluster_token: str,
    majority_lost: bool,
    salvage: bool,
    hold: bool,
    new_root_password_file: str | None,
    keep_log_ins: Path | None,
    until: str | None,
    revision: int | None,
    cluster: int | None,
    encryption_key_file: Path | None,
    dry_run: bool = False,
    # For commands that invoke this one:
    if_open: Callable[[], None] | None = None,
    when_checked: Callable[[], bool] = lambda: False,  # see _checked_point; it may be called twice
    amend: Amend | None = None,
) -> None:
    """Create the data folder of one member of a new cluster from FILE.

    Run this for every member, with the same FILE and options except the name and the folder. Then
    start the members with `coord serve` and the same --initial-cluster. The cluster starts once all
    of them are running, and refuses members of the old one. Alternatively, restore only one member,
    and let the others join with `coord serve --join`.

    FILE may be the folder or URL that `coord backup follow` writes to. --until or --revision then
    chooses the point to restore; the default is the newest.

    If a majority of members is permanently lost, stop a surviving member and pass its data folder
    as FILE. The folder is not changed. All its log entries are used, and the command prints what
    may be missing. A damaged folder needs --salvage.

    The history is compacted, and the revision jumps to a number from the clock. This is higher than
    any earlier revision, even after previous restores. Running programs detect this and reread
    their keys. If you change the --cluster-token or the names in --initial-cluster, they refuse the
    new cluster, and you must restart them. FILE can be a pipe, or - for standard input.

    \b
    Example, for the first of three members:
        coord snapshot restore backup.snap --name n1 --data-dir /var/lib/coord-2/n1 \\
            --initial-cluster \\
            n1=tcp://127.0.0.1:7411,n2=tcp://127.0.0.1:7421,n3=tcp://127.0.0.1:7431

    \b
    Example, if n3 is the only surviving member:
        coord snapshot restore /var/lib/coord/n3 --majority-lost --name n3 \\
            --data-dir /var/lib/coord-2/n3 --initial-cluster n3=tcp://127.0.0.1:7431
    """
    members = parse_initial_cluster(initial_cluster)
    config = _config(name, data_dir, members, cluster_token)
    file = Path(source)
    offline = None
    pieces: Callable[[], Iterator[bytes]]
    # Beside the data: a container may have no other place to write.
    scratch = next(folder for folder in (data_dir, *data_dir.absolute().parents) if folder.is_dir())
    preview = RestorePreview(hold, dry_run)
    if is_continuous(source):
        archive = open_archive(source, encryption_key_file)
        point = _checked_point(archive, until, revision, cluster, scratch, preview, when_checked)
        click.echo(f"restoring {point_text(point)}")
        pieces = partial(point.store.snapshot, has_history=False)
        index = int(point.store.applied_index)
        saved_revision = int(point.store.revision)
        revision = point.highest_revision
        lineage = point.lineage(cluster_token)
    elif (until, revision, cluster) != (None, None, None):
        raise click.UsageError(
            "--cluster, --until and --revision need a continuous backup from `coord backup follow`"
        )
    elif not file.is_dir():
        backup = click.get_current_context().with_resource(open_backup(file, scratch))
        summary = _survey(file, pieces_of(backup), cluster_token)
        pieces = partial(pieces_of, backup)
        revision = summary.revision
        index = summary.applied_index
        lineage = summary.lineage
        saved_revision = revision
        preview.show(pieces())
    else:
        preview.refuse_dry_run()
        offline = read_folder(file, salvage)
        # A damaged folder may not name its members any more.
        if not majority_lost and (offline.voters or not salvage):
            check_alone(offline, file)
        store = offline.store
        pieces = partial(store.snapshot, has_history=False)
        revision = int(store.revision)
        index = offline.last_index
        lineage = offline.lineage if offline.token in ("", cluster_token) else 0
        saved_revision = revision
    when_checked()
    # Files of version 0.1.0 do not contain the cluster id; it is derived from names and token.
    lineage = lineage or config.cluster
    values = log_ins_to_keep(keep_log_ins, pieces()) if keep_log_ins else {}
    if if_open is not None and not values and not requires_log_ins(pieces()):
        if_open()
    added = list(values)
    values |= amend(pieces(), values, saved_revision, lineage) if amend else {}
    if new_root_password_file is not None:
        values[password_key(ROOT)] = kept_password(read_password(new_root_password_file))
    holds, sessions = _holds(pieces()) if preview.hold else ({}, ())
    chunks = restarted(pieces(), REVISION_BUMP, values, [*added, *holds], sessions)
    now_ms = unix_ms()
    lowest = start_revision(revision, now_ms)
    try:
        restore_member(config, chunks, max(index, 1), lineage, lowest)
    except Refused as error:
        raise Refused(
            f"{source} has no user root with a password; omit --new-root-password-file", error.code
        ) from None
    except OSError as error:
        raise coord.CoordError(f"{data_dir}: {error}") from error
    click.echo(f"{name} starts at revision {lowest} or above in {data_dir}")
    click.echo("".join(f"{text}\n" for text in holds.values()), nl=False)
    if lowest != clock_revision(revision, now_ms):
        risk = (
            "revisions can go backwards if the cluster has already been restored since this "
            "backup was saved"
        )
        click.echo(f"warning: the clock is behind the backup, so {risk}", err=True)
    if offline is None:
        but = ", except the passwords of the server's own users" if amend else ""
        note = (
            "tokens and passwords that were revoked or changed after the backup are valid "
            f"again{but}"
        )
        click.echo(f"note: {note}", err=True)
    else:
        _print_folder(offline, salvage=salvage, majority_lost=majority_lost)


def _checked_point(
    archive: Archive,
    until: str | None,
    revision: int | None,
    cluster: int | None,
    scratch: Path,
    preview: RestorePreview,
    when_checked: Callable[[], bool],
) -> Restored:
    """Build the chosen point, and call `when_checked`, which tells if it has stopped a member."""

    def ends(listing: Listing) -> set[tuple[int, int]]:
        return {(span.end.cluster, span.end.last) for span in listing.spans}

    listing = archive.listing()
    point = restore_point(archive, until, revision, cluster, listing, scratch)
    preview.show(point.store.snapshot(has_history=False))
    if not when_checked() or (until, revision) != (None, None):
        return point
    if ends(later := archive.listing()) == ends(listing):
        return point
    # The cluster has acknowledged more meanwhile, and the newest point must have it.
    point.store.retire()
    del point
    return restore_point(archive, until, revision, cluster, later, scratch)


def _print_folder(offline: OfflineMember, *, salvage: bool, majority_lost: bool) -> None:
    if salvage:
        click.echo(what_is_lost(offline))
    if majority_lost or not salvage:
        click.echo(what_is_taken(offline))


def _holds(pieces: Iterator[bytes]) -> tuple[dict[bytes, str], Collection[int]]:
    """Return the keys that hold all job spaces with a line for each, and the workers' leases."""
    spaces = spaces_of(pieces)
    holds = {}
    for space in sorted(spaces.found):
        release = shlex.join(["coord", "backup", "release", "--space", os.fsdecode(space)])
        holds[Places(space).holds + RESTORE] = f"jobs are held until `{release}`"
    return holds, spaces.sessions


def _config(name: str, data_dir: Path, members: dict[str, str], token: str) -> NodeConfig:
    peer = members.get(name, next(iter(members.values())))
    return NodeConfig(
        name=name,
        data_dir=data_dir,
        # The addresses are unknown here and not stored; any valid address passes the check.
        listen_peer="ipc://no-peers",
        listen_client="ipc://no-clients",
        advertise_peer=peer,
        initial_cluster=members,
        cluster_token=token,
    )


def _survey(file: Path, pieces: Iterator[bytes], token: str = "") -> SnapshotSummary:
    try:
        return survey(pieces, token)
    except ProtocolError as error:
        raise Corruption(f"{file}: {error}") from error


def _print_survey(summary: SnapshotSummary, form: Format, text: str = "") -> None:
    digest = summary.digest.hex()
    columns = ("hash", "revision", "keys", "leases", "bytes")
    row = (digest, summary.revision, summary.keys, summary.leases, summary.size_bytes)
    print_result(
        form,
        {
            "hash": digest,
            "revision": summary.revision,
            "compactRevision": summary.compact_revision,
            "totalKey": summary.keys,
            "totalLease": summary.leases,
            "totalSize": summary.size_bytes,
        },
        text or f"{digest}, {summary.revision}, {summary.keys}, {summary.size_bytes}",
        Table(columns, [row]),
    )
