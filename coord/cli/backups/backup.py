"""`coord backup`: keep a continuous backup, check it, and copy keys out of it."""

import errno
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import attrs
import click

import coord
from coord.backup import replay
from coord.backup.archive import place_of
from coord.backup.catalog import time_text
from coord.backup.check import check, check_with_cluster, publish_check
from coord.backup.cluster_record import declare
from coord.backup.description import Listing
from coord.backup.follower import Follower
from coord.backup.keeper import RETENTION_MS, OperatorRequests
from coord.backup.prefix_copy import copy_prefix
from coord.cli.access import access
from coord.cli.arguments import BYTES, SECONDS
from coord.cli.backups.backup_source import (
    key_option,
    open_archive,
    point_options,
    point_text,
    restore_point,
)
from coord.cli.backups.restore_preview import print_preview
from coord.cli.connection import Connector, cluster_options, with_client
from coord.cli.lazy_commands import LazyCommands
from coord.cli.output import (
    Format,
    Table,
    print_note,
    print_result,
    write_out,
)
from coord.durations import exact_text
from coord.errors import Corruption, MaybeDone, Misuse, Unavailable
from coord.node.report import Report
from coord.node.server.logging import echo, make_log, report_to
from coord.process.clock import SystemClock
from coord.process.exit_codes import ExitCode
from coord.recipes.errors import StorageMisconfigured, StorageUnavailable
from coord.server_setup.layout import Machine
from coord.workers.jobs.fleet.holds import RESTORE, build_holds_read, describe_hold
from coord.workers.jobs.keys import SPACE_DEFAULT, Places

_RETRY_MS = 1_000
_CANNOT_WRITE = (errno.ENOSPC, errno.EDQUOT, errno.EROFS)
_ONCE_MERGE_S = 30.0  # somebody waits for the command, and the next one goes on
_DAY_MS = 86_400_000
_RETENTION_MS_MIN = 600_000
_HANGUP_EXIT_CODE = 129
_SIGNALS_BY_EXIT_CODE: dict[object, str] = {
    _HANGUP_EXIT_CODE: "HUP",
    ExitCode.INTERRUPTED: "Ctrl-C",
    ExitCode.TERMINATED: "TERM",
}


@click.group(
    name="backup",
    commands=LazyCommands("coord.cli.backups", {"restore-queue": "restore_queue:restore_queue"}),
)
def backup() -> None:
    """Keep a continuous backup, which can be restored to any time or revision.

    PLACE is a folder, or a URL such as s3://bucket/coord. To create a new cluster from it, use
    `coord snapshot restore PLACE --until TIME`.

    \b
    Example:
        coord backup follow backups --once
        coord backup verify backups
    """


@backup.command(name="follow")
@click.argument("place")
@click.option(
    "--interval", "interval_ms", type=SECONDS, default="5s", show_default=True,
    help="How often to save new writes.",
)  # fmt: skip
@click.option(
    "--retention", "retention_ms", type=SECONDS,
    help="How far back a restore must be possible, with a unit. Older objects are deleted. The "
    f"backup remembers it. Default: the stored value, or {exact_text(RETENTION_MS)} for a new one.",
)  # fmt: skip
@click.option("--once", is_flag=True, help="Exit when everything written so far is saved.")
@click.option(
    "--take-over", is_flag=True,
    help="Make this cluster the writer of the backup, although another one has written to it too.",
)  # fmt: skip
@click.option(
    "--accept-loss", is_flag=True,
    help="Save a new snapshot, and make `verify` ignore earlier gaps and damage.",
)  # fmt: skip
@key_option
@with_client
def follow(
    client: coord.Client,
    place: str,
    interval_ms: int,
    retention_ms: int | None,
    once: bool,
    take_over: bool,
    accept_loss: bool,
    encryption_key_file: Path | None,
) -> None:
    """Write a continuous backup to PLACE.

    Saves a snapshot and then every write, until stopped.

    On TERM, HUP or Ctrl-C, it saves once more before it exits. If PLACE shares its disk with a
    member, the oldest points are deleted before the member runs out of space.

    The command continues where the backup ends, and waits if the cluster or the storage is
    unavailable. It exits with an error if the storage is full or denies access, and refuses the
    backup of another cluster. If there are users, it needs the role root.

    \b
    Example:
        coord backup follow backups --retention 14d --once
    """
    # "30" was hardly meant as seconds.
    if retention_ms is not None and retention_ms < _RETENTION_MS_MIN:
        raise click.UsageError("--retention must be at least 10m; for 30 days, write 30d")
    report = report_to(make_log("backup", "info", "console"), SystemClock())
    click.get_current_context().call_on_close(echo.finish)
    member = _own_member()

    def report_to_cluster(failure: str = "") -> None:
        try:
            declare(client, place, member=member, failure=failure)
        except coord.CoordError as error:  # saving matters more
            report("backup not declared", {"reason": str(error)})

    def begin() -> Follower:
        archive = open_archive(place, encryption_key_file, may_be_new=True)
        archive.set_up()
        backup_options = OperatorRequests(retention_ms, take_over, accept_loss)
        return Follower(client, archive, backup_options, report, member)

    if once:
        with _logging_exits(report):
            follower = begin()
            click.echo(f"saved up to {time_text(follower.step().unix_ms)} in {place_of(place)}")
            follower.tidy(_ONCE_MERGE_S)
        if follower.fork:
            raise Corruption(f"{place_of(place)} has a second writer: {follower.fork}")
        return
    try:
        with _logging_exits(report):
            report_to_cluster()
            follower = begin()
            try:
                _keep_saving(follower, interval_ms, report, report_to_cluster)
            except SystemExit, KeyboardInterrupt:
                _save_last_writes(follower, report)
                raise
    except Exception as error:
        report_to_cluster(str(error) or repr(error))
        raise


@contextmanager
def _logging_exits(report: Report) -> Iterator[None]:
    """Log each way out of the block that would otherwise end the command without a message."""
    try:
        with _ended_by_hangup():
            yield
    except (SystemExit, KeyboardInterrupt) as stop:
        code = stop.code if isinstance(stop, SystemExit) else ExitCode.INTERRUPTED
        name = _SIGNALS_BY_EXIT_CODE.get(code, f"exit code {code}")
        report("backup ended", {"reason": f"stopped by {name}"})
        raise
    except (BrokenPipeError, EOFError) as error:  # click takes these for the end of a terminal
        raise StorageUnavailable(f"the backup has failed: {error!r}") from error


@contextmanager
def _ended_by_hangup() -> Iterator[None]:
    """Handle HUP like TERM, unless it is ignored, as under `nohup`."""
    hangup = getattr(signal, "SIGHUP", None)
    is_main = threading.current_thread() is threading.main_thread()
    if hangup is None or not is_main or signal.getsignal(hangup) is not signal.SIG_DFL:
        yield
        return
    signal.signal(hangup, lambda _number, _frame: sys.exit(_HANGUP_EXIT_CODE))
    try:
        yield
    finally:
        signal.signal(hangup, signal.SIG_DFL)


def _save_last_writes(follower: Follower, report: Report) -> None:
    """Try once, so that an outage cannot block a shutdown; a second signal interrupts this."""
    report("saving the last writes", {})
    try:
        end = follower.step(is_last=True)
    except (Unavailable, MaybeDone) as error:
        report("last writes not saved", {"reason": str(error)})
    else:
        report("backup stopped", {"saved_until": time_text(end.unix_ms)})


def _own_member() -> str:
    """Return the member of the prepared server whose connection file is in use; else ""."""
    machine = Machine.of_connection(access().get("password_file"))
    try:
        return (machine and machine.member_name()) or ""
    except Misuse:  # it has several, and the backup is known by its host
        return ""


def _keep_saving(
    follower: Follower, interval_ms: int, report: Report, report_to_cluster: Callable[[str], None]
) -> None:
    """Wait out outages, but raise an error that only an operator can end."""
    while True:
        try:
            follower.step()
            follower.start_tidying()
            time.sleep(interval_ms / 1000)
        except (Unavailable, MaybeDone) as error:
            is_full = getattr(error.__cause__, "errno", None) in _CANNOT_WRITE
            if isinstance(error, StorageMisconfigured) or is_full:
                raise
            report("backup interrupted", {"reason": str(error)})
            if isinstance(error, StorageUnavailable):
                report_to_cluster(str(error))
            time.sleep(max(interval_ms, _RETRY_MS) / 1000)


@backup.command(name="status")
@click.argument("place")
@write_out()
def status(place: str, form: Format) -> None:
    """Show what a continuous backup covers.

    Prints the times and revisions in PLACE, its retention period, its writer and any gaps.

    Only the names of the objects are read, so neither a cluster nor the key is needed.

    \b
    Example:
        coord backup status backups -w table
    """
    archive = open_archive(place, None)
    replay.list_spans(archive, listing := archive.listing())
    _print_spans(listing, list(listing.faults()), form)


@backup.command(name="verify")
@click.argument("place")
@point_options
@click.option(
    "--publish", is_flag=True,
    help="Also check that the backup contains all that it reported as saved. Store the result "
    "in the cluster, for `coord doctor` and the metrics.",
)  # fmt: skip
@write_out()
@cluster_options
def verify(
    place: str,
    until: str | None,
    revision: int | None,
    cluster: int | None,
    encryption_key_file: Path | None,
    publish: bool,
    form: Format,
    endpoints: str | None,
    timeout_ms: int,
) -> None:
    """Check a continuous backup for damage.

    Replays PLACE and reports every gap, damaged object and second writer.

    The exit code is 1 if any is found. With --until or --revision, only that point is checked, and
    the hash of its keys is printed. Only --publish needs the cluster.

    \b
    Example:
        coord backup verify backups
    """
    archive = open_archive(place, encryption_key_file)
    if (until, revision, cluster) != (None, None, None):
        if publish:
            raise click.UsageError("--publish checks the whole backup; omit --until and --revision")
        point = restore_point(archive, until, revision, cluster)
        store = point.store
        digest = replay.keys_hash(point.store).hex()
        fields = {"revision": store.revision, "totalKey": store.key_count, "hash": digest}
        _print(fields, f"{point_text(point)}: {store.key_count} keys, hash {digest}", form)
        return
    unpublished: coord.CoordError | None = None
    if publish:
        connector = click.get_current_context().find_object(Connector) or Connector()
        with connector.connect(endpoints, timeout_ms) as client:
            listing, faults, key = check_with_cluster(archive, client)
            try:
                publish_check(client, key, faults)
            except coord.CoordError as error:
                # In an incident, the verdict matters more than its metric.
                click.echo("warning: the cluster has not stored the result of this check", err=True)
                unpublished = error
    else:
        listing, faults = check(archive)
    _print_spans(listing, faults, form)
    if faults:
        raise Corruption(
            f"{archive.place} cannot be restored to every point. Recover the lost objects, "
            "or accept the loss: `coord backup follow PLACE --once --accept-loss`"
            if faults != [listing.fork]
            else f"{archive.place} has a second writer"
        )
    accepted_ms = listing.settings.accepted_unix_ms
    since = f" since {time_text(accepted_ms)}" if accepted_ms else ""
    print_note(form, f"verified: no gap and no damage{since}")
    if unpublished is not None:
        raise unpublished


@backup.command(name="copy")
@click.argument("place")
@click.option("--prefix", type=BYTES, required=True, help="Copy the keys that begin with this.")
@point_options
@click.option("--overwrite", is_flag=True, help="Also replace keys that exist in the cluster.")
@click.option(
    "--rewind", is_flag=True, help="Also replace keys, and delete those created after the point."
)
@click.option(
    "--other-cluster",
    is_flag=True,
    help="Allow a cluster that is not in the backup. Keys with a lease are then skipped.",
)
@click.option(
    "--hold/--no-hold",
    default=True,
    help="Whether to hold a job space during the copy, and afterwards until `coord backup "
    "release`. Default: hold it.",
)
@click.option("--dry-run", is_flag=True, help="Only count the keys.")
@write_out()
@with_client
def copy(
    client: coord.Client,
    place: str,
    prefix: bytes,
    until: str | None,
    revision: int | None,
    cluster: int | None,
    encryption_key_file: Path | None,
    overwrite: bool,
    rewind: bool,
    other_cluster: bool,
    hold: bool,
    dry_run: bool,
    form: Format,
) -> None:
    """Copy missing keys from a backup.

    Copies the missing keys under a prefix from PLACE into the running cluster.

    To undo a delete, choose a point before it with --until or --revision. The keys get new
    revisions, and only --rewind deletes any. An interrupted copy can be repeated.

    A copy into a job space is refused while one of its workers runs. The space then stays held
    until `coord backup release`, so that you can cancel jobs that must not run again. --no-hold
    turns off both protections, so workers may see an incomplete copy.

    \b
    Example:
        coord backup copy backups --prefix config/ --dry-run
    """
    if rewind and until is None and revision is None:
        raise click.UsageError("--rewind needs --until or --revision")
    archive = open_archive(place, encryption_key_file)
    listing = archive.listing()
    clusters = {span.end.cluster for span in replay.list_spans(archive, listing)}
    is_known = client.status().cluster in clusters
    if not (is_known or other_cluster):
        raise click.UsageError(
            f"{archive.place} is not a backup of this cluster; check the endpoints. If it has "
            "replaced the saved cluster, as after a salvage, run `coord backup follow` first. For "
            "a drill or any other cluster, confirm with --other-cluster"
        )
    point = restore_point(archive, until, revision, cluster, listing)
    if rewind and print_preview(
        point.store.snapshot(has_history=False), is_held=hold, prefix=prefix
    ):
        click.echo(
            "note: to undo a purge without repeating other work, use `coord queue uncancel`",
            err=True,
        )
    snapshot = point.store.snapshot(has_history=False)
    copied = copy_prefix(
        snapshot,
        client,
        prefix,
        overwrite=overwrite,
        rewind=rewind,
        dry_run=dry_run,
        is_same_cluster=is_known,
        holds_spaces=hold,
        keeps_held=hold,
        report_hold=lambda why: click.echo(f"note: the jobs are held: {why}", err=True),
    )
    if not any(attrs.astuple(copied)):
        raise coord.NotDone(
            f"{point_text(point)} has no key with this prefix; check it, or choose an earlier "
            "point with --until or --revision"
        )
    text = (
        f"{point_text(point)}: {copied.written} keys {'to copy' if dry_run else 'copied'}, "
        f"{copied.existing} exist already, {copied.expired} skipped because their lease has expired"
    )
    if copied.moved:
        text += f", {copied.moved} jobs skipped because their state has changed (see --rewind)"
    if rewind:
        text += f", {copied.deleted} newer keys {'to delete' if dry_run else 'deleted'}"
    if not copied.written and until is None and revision is None:
        text += "; this is the end of the backup, so choose a point before the loss with --until"
    _print({"revision": point.store.revision, **attrs.asdict(copied)}, text, form)
    if copied.jobs:
        effect = "they will run, even if they have finished since then without storing a result"
        click.echo(f"note: {copied.jobs} of these keys are unfinished jobs; {effect}", err=True)
    if copied.leased:
        effect = "any lock that was released since then is held again until its session ends"
        click.echo(f"note: {copied.leased} of these keys have a lease; {effect}", err=True)


@backup.command(name="release")
@click.option(
    "--space", type=BYTES, default=SPACE_DEFAULT.decode(), envvar="COORD_SPACE", show_default=True,
    help="The prefix of the job space.",
)  # fmt: skip
@click.option(
    "--force", is_flag=True, help="Also release the hold of a copy that has not finished."
)
@with_client
def release(client: coord.Client, space: bytes, force: bool) -> None:
    """Let workers run in a restored job space.

    Removes the hold that a restore or a copy placed on the space.

    \b
    Example:
        coord backup release
    """
    places = Places(space)
    holds = build_holds_read(places)
    if force:
        deleted = client.delete(holds.key, range_end=holds.range_end).deleted
    else:
        deleted = client.delete(places.holds + RESTORE).deleted
    if left := client.get(holds.key, range_end=holds.range_end, limit=1).kvs:
        why = describe_hold(places, left[0].key)
        raise coord.NotDone(f"the space is still held: {why}, or release it anyway with --force")
    name = space.decode(errors="replace")
    click.echo(f"released {name}" if deleted else f"{name} is not held")


def _print(fields: Mapping[str, object], text: str, form: Format) -> None:
    print_result(form, fields, text, Table(fields, [fields.values()]))


def _print_spans(listing: Listing, faults: Sequence[str], form: Format) -> None:
    spans = listing.spans
    writer = listing.writer
    retention_ms = listing.settings.retention_ms
    rows = [
        {
            "from": time_text(span.start.unix_ms),
            "until": time_text(span.end.unix_ms),
            "firstRevision": span.start.revision,
            "lastRevision": span.last_revision,
            "snapshots": len(span.snapshots),
            "cluster": f"{span.end.cluster:016x}",
        }
        for span in spans
    ]
    parent = f"{writer.parent:016x}" if writer.parent else None
    about = {"writer": f"{writer.cluster:016x}", "parent": parent}
    columns = ("from", "until", "first revision", "last revision", "snapshots", "cluster")
    print_result(
        form,
        {"spans": rows, "faults": faults, "retentionMs": retention_ms or None, **about},
        "\n".join(map(str, spans)),
        Table(columns, (row.values() for row in rows)),
    )
    kept = f"retention {retention_ms / _DAY_MS:g}d" if retention_ms else "no recorded retention"
    after = f", after {parent}" if parent else ""
    print_note(form, [f"{kept}; written by cluster {writer.cluster:016x}{after}", *faults])
