"""The comparison with etcd's own recipes runs as it stands, and its floors are met."""

import json
import sys
from pathlib import Path

import pytest

from benchmarks.etcd.compare_etcd import missing
from coord.testing.local_cluster import free_base_port
from tests.benchmarks.running import PATIENCE_S, outcome_of

pytestmark = pytest.mark.integration


@pytest.mark.campaign
@pytest.mark.skipif(bool(missing()), reason=f"needs {missing()}")
@pytest.mark.timeout(PATIENCE_S + 20)
def test_short_runs_of_all_loads_meet_the_floors_and_nothing_fails(tmp_path: Path) -> None:
    command = [
        *(sys.executable, "-m", "benchmarks.recipes.compare_recipes"),
        *("--rounds", "1", "--share", "0.05", "-w", "json"),
        *("--base-port", str(free_base_port(3))),
    ]
    code, output = outcome_of(command, tmp_path)
    assert code == 0, output
    loads = json.loads(output.splitlines()[-1])["loads"]
    assert len(loads) == 8
    for load in loads:
        runs = [*load["coord_runs"], *load["etcd_runs"]]
        assert [run["failed"] for run in runs] == [0, 0], load["name"]
