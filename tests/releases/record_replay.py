"""Records a data folder of the previous release that has met a full disk, and its digests.

    python -m tests.releases.record_replay

`full-disk.tar.xz` gets the folder of the killed member. Its log has the writes that the release
refused only when it applied them. `digests.json` gets what that release replays it to.
"""

import os
import subprocess
import sys
import tarfile
import tempfile
from contextlib import suppress
from functools import partial
from pathlib import Path

import coord
from coord.client import ops
from coord.protocol.limits import MIB
from coord.testing.local_cluster import wait_for
from simulation.chaos.node_fleet import NodeFleet
from tests.releases import replay
from tests.releases.record_data import SMALL
from tests.releases.shop_site import PATIENCE_S, PREVIOUS, extract_previous
from tests.small_disks import SmallDisks, is_refused


def write_each_kind(client: coord.Client, number: int) -> None:
    key = f"k/{number:04}"
    writes = (
        partial(client.put, f"new/{number}", "v"),
        partial(client.put, key, "changed"),
        partial(client.grant, ttl=86_400),
        partial(client.txn, [ops.exists(key)], [ops.delete(key), ops.put(f"moved/{number}")]),
        partial(client.txn, [ops.missing(key)], [ops.put(key)], [ops.delete(key)]),
        partial(client.delete, f"k/{number + 100:04}"),
    )
    for write in writes:
        with suppress(coord.Unavailable):
            write()


def record(folder: Path, code: Path) -> None:
    fleet = NodeFleet(folder, SMALL)
    disks = SmallDisks(fleet, folder / "disks")
    os.environ["PYTHONPATH"] = str(disks.folder)
    try:
        fleet.run_code("n1", code)
        fleet.found("n1")
        fleet.await_voters("n1")
        with coord.connect(fleet.endpoints(), timeout=PATIENCE_S) as client:

            def await_alarm(is_wanted: bool) -> None:
                write = partial(client.put, "probe", "v")
                wait_for(lambda: is_refused(write) is is_wanted, PATIENCE_S, lambda: "no change")

            for number in range(300):
                client.put(f"k/{number:04}", b"%04d" % number * 1000)
            wait_for(lambda: any((folder / "n1").glob("*.snap")), PATIENCE_S, lambda: "no snapshot")
            write_each_kind(client, 0)
            for number, is_full in enumerate((True, False, True), 1):
                disks.leave((40 if is_full else 1000) * MIB)
                await_alarm(is_full)
                write_each_kind(client, number)
        fleet.kill("n1")
    finally:
        fleet.end()
    (folder / "n1/reserve").unlink()
    with tarfile.open(PREVIOUS / "full-disk.tar.xz", "w:xz") as archive:
        archive.add(folder / "n1", "n1")
    command = [sys.executable, "-P", replay.__file__, str(folder / "n1")]
    digests = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(code)})
    (PREVIOUS / "digests.json").write_bytes(digests)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as checkout:
        previous = extract_previous(Path(checkout))
        assert previous, "the history lacks the previous release"
        record(Path(data), previous)
