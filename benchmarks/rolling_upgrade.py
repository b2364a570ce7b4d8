"""Members and workers of this version and of 0.3.0 in one cluster: up, and back.

At most stages a member falls so far behind that it needs the leader's snapshot. Then jobs run, and
all members must have the same hash, and snapshot files of the right format.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

import coord
from benchmarks import varied_app
from coord.client import ops
from coord.errors import CoordError
from coord.simulation.chaos.node_fleet import NodeFleet
from coord.testing.local_cluster import stop, wait_for
from coord.workers import Limit

NAMES = ("n1", "n2", "n3")
PATIENCE_S = 120.0
JOBS = 1_000  # at each stage
SMALL = (
    *("--history-revisions", "8", "--election-ticks", "150"),
    *("--snapshot-log-bytes", str(2**20), "--log-bytes-in-memory", str(2**20)),
)
PACKING = ("--unpacked-keys", "100")


class Cluster:
    """Three members, of which each can change its version."""

    def __init__(self, fleet: NodeFleet, old: Path) -> None:
        self.fleet, self.old, self.written = fleet, old, 0

    def start(self, name: str, options: tuple[str, ...] | None) -> None:
        """Start a member again: the old version, or this one with options."""
        if self.fleet.machines[name].is_up:
            self.fleet.stop(name)
        self.fleet.run_code(name, self.old if options is None else None)
        self.fleet.start(name, *(options or ()))
        self.fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)

    def leave_behind(self, name: str) -> None:
        """Stop a member, and write more than the others keep of their log."""
        self.fleet.stop(name)
        self._write()

    def replace(self, name: str) -> None:
        """Give a member an empty disk, and write while the others wait for it."""
        self.fleet.stop(name)
        self.fleet.empty(name)
        with coord.connect(self.fleet.endpoints(), timeout_ms=1000 * PATIENCE_S) as client:
            client.replace_member(name)
        self._write()
        self.fleet.join(name, self.fleet.leader())
        self.fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)

    def check_old_member_is_refused(self) -> None:
        """Let a fourth member of the old version ask to join."""
        self.fleet.run_code("n4", self.old)
        self.fleet.join("n4", self.fleet.leader())
        assert self.fleet.await_end("n4", PATIENCE_S)
        assert "upgrade it to coord" in self.fleet.log("n4")
        self.fleet.forget("n4")

    def _write(self) -> None:
        with coord.connect(self.fleet.endpoints(), timeout_ms=1000 * PATIENCE_S) as client:
            for _ in range(30):
                numbers = range(self.written, self.written + 100)
                client.txn(success=[ops.put(f"k/{n:06}", str(n).ljust(1000)) for n in numbers])
                self.written += len(numbers)

    def formats(self) -> list[int]:
        """Return the format of each member's snapshot file; 0 while it is being replaced."""
        found = []
        for name in NAMES:
            try:
                (file,) = self.fleet.machines[name].folder.glob("snapshot-*.snap")
                found.append(file.read_bytes()[len(b"coordsnp")])
            except (ValueError, FileNotFoundError):
                found.append(0)
        return found

    def check(self, stage: str, *, has_parts: bool = False) -> None:
        """Run jobs; wait until all members have all keys, the same hash and the right format."""
        app, formats = varied_app.app, {3} if has_parts else {1, 2}
        resize = varied_app.resize.options(limits=("images",))
        jobs = app.enqueue_many(resize.call(0, width) for width in range(JOBS))
        widths = [each.result()[0] for each in app.results(jobs, timeout=PATIENCE_S)]
        assert sorted(widths) == list(range(JOBS)), stage
        with coord.connect(self.fleet.endpoints(), timeout_ms=1000 * PATIENCE_S) as client:

            def agree() -> bool:
                try:
                    replies = [client.hash_state(self.fleet.client(name)) for name in NAMES]
                except CoordError:
                    return False
                digests = {reply.digest for reply in replies}
                return len(digests) == 1 and formats.issuperset(self.formats())

            wait_for(agree, PATIENCE_S, lambda: f"{stage}: formats {self.formats()}")
            values = [int(kv.value) for kv in client.get("k/", prefix=True).kvs]
            assert values == list(range(self.written)), stage
        click.echo(f"{stage}: {self.written:,} keys, equal hashes, formats {self.formats()}")


@contextmanager
def worker(checkout: Path, folder: Path, endpoints: str) -> Iterator[None]:
    """Run a worker of a checkout for the length of a block."""
    shutil.copy(varied_app.__file__, folder)
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "varied_app:app"]
    command += ["-c", "1", "--endpoints", endpoints, "--log-level", "error"]
    process = subprocess.Popen(command, cwd=folder, env={**os.environ, "PYTHONPATH": str(checkout)})
    try:
        yield
        assert process.poll() is None, f"the worker of {checkout} has ended"
    finally:
        stop(process)


def up_and_back(cluster: Cluster) -> None:
    """Go through all stages."""
    cluster.leave_behind("n1")
    cluster.start("n1", PACKING)
    cluster.check("a new member follows old ones")
    cluster.start("n2", PACKING)
    cluster.leave_behind("n3")
    cluster.start("n3", None)
    cluster.check("an old member follows new ones")
    cluster.replace("n3")
    cluster.check("the last old member is replaced by an old one")
    cluster.start("n3", PACKING)
    cluster.leave_behind("n1")
    cluster.start("n1", PACKING)
    cluster.check("all are new", has_parts=True)
    cluster.check_old_member_is_refused()
    for name in NAMES:
        cluster.start(name, (*PACKING, "--feature-level", "4"))
    cluster.check("all prepare to go back")
    cluster.leave_behind("n3")
    cluster.start("n3", None)
    cluster.check("one is old again, and needs a snapshot")
    cluster.start("n2", None)
    cluster.start("n1", None)
    cluster.check("all are old again")


@click.command()
@click.argument("old", type=click.Path(exists=True, file_okay=False, path_type=Path))
def main(old: Path) -> None:
    """Upgrade a cluster from the checkout OLD, and go back."""
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        fleet = NodeFleet(Path(folder), SMALL)
        try:
            for name in NAMES:
                fleet.run_code(name, old.resolve())
            fleet.found(*NAMES)
            fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
            varied_app.app.configure(endpoints=fleet.endpoints())
            with (
                varied_app.app as app,
                worker(old.resolve(), Path(folder), fleet.endpoints()),
                worker(Path(__file__).parents[1], Path(folder), fleet.endpoints()),
            ):
                app.limits.set("images", Limit(500))
                up_and_back(Cluster(fleet, old.resolve()))
        except BaseException:
            for name in NAMES:
                click.echo(f"{name}: {fleet.log(name)[-1500:]}", err=True)
            raise
        finally:
            fleet.end()


if __name__ == "__main__":
    main()
