"""The simulator of data versions passes, also with the previous release, and finds planted bugs."""

import pytest

from coord.client import ops
from coord.workers.jobs.fleet import data_epoch
from coord.workers.jobs.lifecycle import partition_records
from coord.workers.jobs.queries import partition_versions
from coord.workers.pipelines import data_versions
from simulation.jobs.combinations.versioned_nights import run_versioned
from tests.releases.shop_site import extract_previous


@pytest.fixture(scope="module")
def previous(tmp_path_factory):
    folder = extract_previous(tmp_path_factory.mktemp("previous"))
    return folder or pytest.skip("the git history lacks the previous release")


@pytest.mark.parametrize("seed", range(4))
def test_changes_are_never_missed_and_duplicates_start_nothing(seed):
    assert run_versioned(seed).failure == ""


def test_the_previous_release_can_take_over_a_shift(previous):
    outcome = run_versioned(1, previous=previous)
    assert outcome.failure == ""
    assert "versioned nights: shifts of the previous release" in outcome.counts


@pytest.mark.campaign
def test_the_same_holds_across_rollbacks(previous):
    outcomes = [run_versioned(seed, previous=previous) for seed in range(30)]
    assert [outcome.failure for outcome in outcomes if outcome.failure] == []
    assert any(
        "versioned nights: shifts of the previous release" in outcome.counts for outcome in outcomes
    )


async def always_one(*_):
    return 1


@pytest.mark.campaign
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (data_epoch, "cluster_of", always_one),
        (partition_versions, "_is_only_writer", always_one),
        (partition_records, "delete_version", lambda *_: ops.txn()),
        (data_versions, "_is_undisturbed", lambda *_: False),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, previous, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    failures = (run_versioned(seed, previous=previous).failure for seed in range(30))
    assert next(filter(None, failures)).startswith("Violation")
