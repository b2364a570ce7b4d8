"""`coord embedded`: show or stop the embedded store."""

import contextlib
import os
import signal

import click

from coord.cli.output import Format, print_json, print_table, write_out
from coord.client.embedded import EmbeddedPlace, place_of
from coord.errors import MaybeDone
from coord.process.exits import wait_for_exit

STOP_S = 10.0


@click.group(name="embedded")
def embedded() -> None:
    """Show or stop the embedded store of this machine.

    Programs that name no endpoint share this store. The first of them starts it, and it keeps
    running. Its data are kept when it is stopped.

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
    if form is Format.JSON:
        print_json({"running": pid is not None, "pid": pid, "home": str(place.home)})
    elif form is Format.TABLE:
        print_table(("running", "pid", "home"), [(pid is not None, pid or "", str(place.home))])
    else:
        click.echo(f"running as process {pid}" if pid else "not running")
        click.echo(str(place.home))


@embedded.command(name="stop")
def stop() -> None:
    """Stop the embedded store. Its data are kept, and the next program starts it again.

    Programs that are still connected also start it again when they need it: stop them first.
    Running requests end as "maybe done", or are repeated once it is back. The exit code is 0 also
    if the store was not running, and 3 if it is still running after ten seconds.

    \b
    Example:
        coord embedded stop
    """
    place = place_of(os.environ)
    pid = running_pid(place)
    if pid is None:
        click.echo("not running")
        return
    _end(pid)
    click.echo(f"stopped process {pid}")


def running_pid(place: EmbeddedPlace) -> int | None:
    """Return the process id of the embedded node; None if it does not run.

    The lock is decisive, not the stored process id: it is held exactly as long as the node runs.
    """
    path = place.home / "lock"
    if not path.exists():
        return None
    import fcntl  # not on Windows, which has no embedded store

    with path.open("r+") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            text = lock.read().strip()
            return int(text) if text.isdecimal() else None
    return None


def _end(pid: int) -> None:
    """Send TERM and wait for the end."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
    if not wait_for_exit(pid, STOP_S):
        raise MaybeDone(
            f"process {pid} was asked to stop and is still running after {STOP_S:.0f} s"
        )
