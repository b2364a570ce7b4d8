"""A stop stops everything that it names, and says what it has spared; see `histories`."""

from unittest.mock import AsyncMock, Mock

import pytest

from coord.workers.jobs.lifecycle import tagged_parents
from coord.workers.jobs.operations import shared_spawns, stop_reach, tag_cancellation
from coord.workers.jobs.operations.row_cancellation import CancelledRows
from coord.workers.jobs.queries import descendants
from coord.workers.steward import families
from coord.workers.steward import tagged_parents as cleanup
from coord.workers.worker.committing import settlement
from coord.workers.worker.running.job_requests import CancelRequests
from tests.models.stops.histories import History
from tests.seeds import find_seed

HISTORIES = 1_000
SAMPLE = range(25)


async def count_without_marking(_, dead):
    return len(dead)


async def forget_dead_members(tenure, names):
    keys = families.FamilyKeys(tenure.places)
    for name in names:
        await tenure.client.delete(keys.entries(name, "dead"), prefix=True)


BUGS = {
    "tagged jobs start during the call": (CancelRequests, "postpones", Mock(return_value=False)),
    "an expired parent leaves no record": (
        tagged_parents, "build_record_ops", Mock(return_value=[]),
    ),
    "needed records are deleted": (cleanup, "_select_with_members", AsyncMock(return_value=set())),
    "dead jobs are not marked": (tag_cancellation, "mark_dead", count_without_marking),
    "dead descendants are forgotten": (
        families, "_delete_entries_of_purged_jobs", forget_dead_members,
    ),
    "the outbox is not read": (
        tag_cancellation, "cancel_tagged_rows", AsyncMock(return_value=CancelledRows([], "")),
    ),
    "children outlive their function": (
        stop_reach.Descendants, "find_children_to_cancel", AsyncMock(return_value=[]),
    ),
    "a tag writes no stops of its own": (
        tag_cancellation.TagCancellation, "_stop_descendants", AsyncMock(),
    ),
    "a keyed job stops although others need it": (
        shared_spawns, "_read_agreement", AsyncMock(return_value=shared_spawns._Agreement()),
    ),
    "a keyed job never stops": (shared_spawns, "_read_agreement", AsyncMock(return_value=None)),
    "a parent that has only joined is not stopped": (
        descendants, "has_joined_unfinished", AsyncMock(return_value=False),
    ),
    "the jobs of a keyed job never stop": (
        settlement, "find_unshared_ancestors", Mock(return_value=None),
    ),
    "spared jobs are not counted": (
        stop_reach.Descendants, "_is_stopped", AsyncMock(return_value=True),
    ),
}  # fmt: skip


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(seed, marks=[pytest.mark.campaign] * (seed not in SAMPLE))
        for seed in range(HISTORIES)
    ],
)
def test_no_job_that_a_stop_names_starts_unless_it_was_spared(seed, tmp_path):
    History(seed, tmp_path).run()


@pytest.mark.parametrize("bug", BUGS)
def test_the_histories_find_a_planted_bug(bug, tmp_path, monkeypatch):
    def shows_bug(seed):
        try:
            History(seed, tmp_path).run()
        except AssertionError:
            return True
        return False

    monkeypatch.setattr(*BUGS[bug])
    find_seed(range(HISTORIES), shows_bug)
