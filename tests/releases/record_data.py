"""Records the stored data of the previous release, with work that waits, and how that work ends.

    python -m tests.releases.record_data

`data.tar.xz` gets the data folder of a killed member, a continuous backup, and the files of the
application. `outcome.json` gets the results and effects when that release finishes the work itself.
"""

import json
import tarfile
import tempfile
from pathlib import Path

from simulation.chaos.node_fleet import NodeFleet
from tests.releases.shop_site import PREVIOUS, ShopSite, extract_previous

# With so little data, a member would otherwise save no snapshot and no part files.
SMALL = ("--history-revisions", "8", "--unpacked-keys", "100", "--snapshot-log-bytes", str(2**20))


def record(folder: Path, code: Path) -> None:
    fleet = NodeFleet(folder, SMALL)
    try:
        fleet.run_code("n1", code)
        fleet.found("n1")
        fleet.await_voters("n1")
        site = ShopSite(folder, fleet.endpoints())
        site.coord(code, "backup", "follow", "backup", "--once")
        with site.worker(code, "old"):
            site.shop(code, "begin")
        site.shop(code, "fill")
        site.coord(code, "backup", "follow", "backup", "--once")
        fleet.kill("n1")
        with tarfile.open(PREVIOUS / "data.tar.xz", "w:xz") as archive:
            for name in ("n1", "backup", "waiting.json", "effects"):
                archive.add(folder / name, name)
        fleet.start("n1")
        with site.worker(code, "old"):
            outcome = {"results": site.shop(code, "finish"), "effects": site.effects()}
        (PREVIOUS / "outcome.json").write_text(json.dumps(outcome, indent=1) + "\n")
    finally:
        fleet.end()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as checkout:
        previous = extract_previous(Path(checkout))
        assert previous, "the history lacks the previous release"
        record(Path(data), previous)
