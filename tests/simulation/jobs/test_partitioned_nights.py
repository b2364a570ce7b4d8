"""The simulator of partitioned nights passes, and finds planted bugs."""

import pytest

from coord.workers.gates import partitions
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.queries import newer_jobs
from coord.workers.pipelines.gating import outdated
from simulation.jobs.combinations.partitioned_nights import run_partitioned

NEWEST = newer_jobs.PartitionPosition(is_recorded=True, was_requeued=False, newer=frozenset())


@pytest.mark.parametrize("seed", range(8))
def test_every_day_is_right_or_reported(seed):
    assert run_partitioned(seed).failure == ""


async def finds_nothing(*_):
    return ""


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("owner", "name", "bug", "finding"),
    [
        (outdated, "find_success_after", finds_nothing, "nightly of"),
        (outdated._CheckedRun, "inherit", lambda *_: None, "bill"),
        (newer_jobs, "PartitionPosition", lambda *_: NEWEST, "an older upload"),
        (PartitionKeys, "partition_of", lambda _, key: key.decode(), "2026-03"),
        (partitions, "ACCEPTED", partitions.LeafState(0, 1), "is waiting"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug, finding):
    monkeypatch.setattr(owner, name, bug)
    failure = next(filter(None, (run_partitioned(seed).failure for seed in range(100))))
    assert failure.startswith("Violation")
    assert finding in failure
