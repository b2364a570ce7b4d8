"""`coord embedded`: show, stop or restore the embedded store."""

import os
import shutil
import time
from typing import Any
lazy import fcntl  # not on Windows, which has no embedded store

import click

from coord.cli.backups import snapshot
from coord.cli.backups.backup_source import PathOrUrl, point_options
from coord.cli.backups.restore_preview import hold_option
from coord.cli.output import Format, Table, print_result, write_out
from coord.client.config.embedded import NAME, place_of, remove_stale_sockets
from coord.client.config.embedded_stop import end_store, running_pid
from coord.errors import NotDone
from coord.process.directory_sync import sync_directory_at


@click.group(name="embedded")
def embedded() -> None:
    """Show, stop or restore the embedded store of this machine.

    Programs that specify no endpoint share this store. The first one starts it, and it then keeps
    running. Its data is kept when it stops.

    \b
    Example:
        coord embedded status
        coord embedded stop
    """


@embedded.command(name="status")
@write_out()
def status(form: Format) -> None:
    """Print whether the embedded store is running, and its folder.

    \b
    Example:
        coord embedded status -w json
    """
    place = place_of(os.environ)
    pid = running_pid(place)
    print_result(
        form,
        {"running": pid is not None, "pid": pid, "home": str(place.home)},
        [f"running as process {pid}" if pid else "not running", str(place.home)],
        Table(("running", "pid", "home"), [(pid is not None, pid or "", str(place.home))]),
    )


@embedded.command(name="stop")
def stop() -> None:
    """Stop the embedded store. Its data is kept, and the next program starts it again.

    Stop connected programs first, or they will start the store again. Pending requests fail as
    "maybe done", or are retried once the store is back. The exit code is 0 even if the store was
    not running, and 3 if it is still running after ten seconds.

    \b
    Example:
        coord embedded stop
    """
    place = place_of(os.environ)
    pid = running_pid(place)
    if pid is None:
        remove_stale_sockets(place)
        click.echo("not running")
        return
    end_store(pid)
    click.echo(f"stopped process {pid}")


@embedded.command(name="restore")
@click.argument("source", required=False, type=PathOrUrl(exists=True, allow_dash=True))
@click.option(
    "--salvage", is_flag=True, help="Recover the readable data from the store's damaged folder."
)
@hold_option
@point_options
def restore(source: str | None, salvage: bool, **options: Any) -> None:
    """Restore or salvage the embedded store.

    Replaces the store's data with a backup, or recovers what is still readable.

    SOURCE is a file from `coord snapshot save`, or the location that `coord backup follow` writes
    to. Stop the programs that use the store first. The old data is kept next to the new data, and
    stays in place if the restore fails.

    \b
    Example:
        coord embedded restore /var/backups/embedded.snap
    """
    if salvage == (source is not None):
        raise click.UsageError("pass either a backup to restore or --salvage")
    place = place_of(os.environ)
    data = place.home / "data"
    new = place.home / "restored"
    if salvage and not data.is_dir():
        raise NotDone(f"{data} is missing, so there is nothing to salvage")
    if (pid := running_pid(place)) is not None:
        end_store(pid)
    # With the lock, no program starts the store meanwhile.
    with open(os.open(place.home / "lock", os.O_RDWR | os.O_CREAT, 0o600), "r+") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise NotDone(
                "a program has started the store again; stop that program first"
            ) from None
        lock.truncate(0)
        shutil.rmtree(new, ignore_errors=True)  # of a restore that was killed
        click.get_current_context().invoke(
            snapshot.restore,
            source=source or str(data),
            name=NAME,
            data_dir=new,
            initial_cluster=f"{NAME}={place.peer_address}",
            salvage=salvage,
            **options,
        )
        if data.exists():
            aside = place.home / f"before-{time.time_ns() // 1_000_000}"
            click.echo(f"the old data is kept in {data.rename(aside)}")
        new.rename(data)
        sync_directory_at(place.home)
    click.echo(f"restored {data}; the next program starts the store")
