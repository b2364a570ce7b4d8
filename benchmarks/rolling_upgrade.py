"""Members of this version and of an older one in one cluster, with packed keys: up, and back.

At each stage a member falls so far behind that it needs the leader's snapshot. Then all members
must have the same hash, and snapshot files of the right format.
"""

import tempfile
from pathlib import Path

import click

import coord
from coord.client import ops
from coord.errors import CoordError
from coord.simulation.chaos.node_fleet import NodeFleet
from coord.testing.local_cluster import wait_for

NAMES = ("n1", "n2", "n3")
PATIENCE_S = 300.0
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
        self.fleet.start(name, *(() if options is None else (*options, "--feature-level", "4")))
        self.fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)

    def leave_behind(self, name: str) -> None:
        """Stop a member, and write more than the others keep of their log."""
        self.fleet.stop(name)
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

    def check(self, stage: str, formats: list[int]) -> None:
        """Wait until all members have all keys, the same hash, and these formats."""
        with coord.connect(self.fleet.endpoints(), timeout_ms=1000 * PATIENCE_S) as client:

            def agree() -> bool:
                try:
                    replies = [client.hash_state(self.fleet.client(name)) for name in NAMES]
                except CoordError:
                    return False
                return len({reply.digest for reply in replies}) == 1 and self.formats() == formats

            wait_for(agree, PATIENCE_S, lambda: f"{stage}: formats {self.formats()}")
            values = [int(kv.value) for kv in client.get("k/", prefix=True).kvs]
            assert values == list(range(self.written)), stage
        click.echo(f"{stage}: {self.written:,} keys, equal hashes, formats {formats}")


def up_and_back(cluster: Cluster) -> None:
    """Go through all stages."""
    cluster.leave_behind("n1")
    cluster.start("n1", PACKING)
    cluster.check("a new member follows old ones", [1, 1, 1])
    cluster.start("n2", PACKING)
    cluster.leave_behind("n3")
    cluster.start("n3", None)
    cluster.check("an old member follows new ones", [1, 1, 1])
    cluster.leave_behind("n3")
    cluster.start("n3", PACKING)
    cluster.check("all are new", [2, 2, 2])
    cluster.start("n3", ("--unpacked-keys", "0"))
    cluster.check("one prepares to go back", [2, 2, 1])
    cluster.leave_behind("n3")
    cluster.start("n3", None)
    cluster.check("it is old again, and needs a snapshot", [1, 1, 1])
    cluster.start("n2", None)
    cluster.start("n1", None)
    cluster.check("all are old again", [1, 1, 1])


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
            up_and_back(Cluster(fleet, old.resolve()))
        except BaseException:
            for name in NAMES:
                click.echo(f"{name}: {fleet.log(name)[-1500:]}", err=True)
            raise
        finally:
            fleet.end()


if __name__ == "__main__":
    main()
