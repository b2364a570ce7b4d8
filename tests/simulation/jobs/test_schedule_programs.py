"""A short campaign over schedules, with planted bugs that it must find."""

from collections import Counter

import pytest

from coord.protocol.requests import Compare
from coord.workers.schedules.edits import edits
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Occurrence, Schedule, ScheduleState
from coord.workers.schedules.scheduler import plan, starting
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot
from simulation.jobs.schedule_programs import SCHEDULES
from simulation.recipes.campaign import run_seed
from tests.seeds import find_seed

_SEEDS = range(4)
_MORE_SEEDS = range(40)


def test_schedule_simulation_passes_for_a_few_seeds() -> None:
    totals: Counter[str] = Counter()
    for seed in _SEEDS:
        outcome = run_seed(seed, (SCHEDULES,))
        assert outcome.failure == "", f"seed {seed}"
        totals.update(outcome.counts)
    assert totals["schedules: fired, due"] > 0
    assert totals["schedules: edits"] > 0
    assert totals["sessions lost by expiry"] > 0


def test_a_seed_gives_the_same_run_each_time() -> None:
    assert run_seed(3, (SCHEDULES,)).trace == run_seed(3, (SCHEDULES,)).trace


def _finds(words: str) -> None:
    find_seed(_MORE_SEEDS, lambda seed: words in run_seed(seed, (SCHEDULES,)).failure)


@pytest.mark.campaign
def test_unguarded_schedule_firing_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def unguarded(places: SchedulePlaces, known: ScheduleSnapshot) -> tuple[Compare, ...]:
        return ()

    monkeypatch.setattr(starting, "unchanged", unguarded)
    _finds("what was settled is so no more")


@pytest.mark.campaign
def test_edit_that_reverts_settled_runs_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    def settled_by_the_editors_clock(
        old: Schedule | None,
        state: ScheduleState | None,
        new: Schedule | None,
        now_unix_ms: int,
        occurrences: tuple[Occurrence, ...],
    ) -> ScheduleState:
        made = plan.after_edit(old, state, new, now_unix_ms, occurrences)
        return ScheduleState(
            now_unix_ms, firings=made.firings, skipped=made.skipped, missed=made.missed
        )

    monkeypatch.setattr(edits, "after_edit", settled_by_the_editors_clock)
    _finds("what was settled is so no more")
