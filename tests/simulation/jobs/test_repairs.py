"""A few repaired nights and schedules, and the mistakes that their simulation must find."""

import re
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from coord.doctor.finding import Finding, Subject, warning
from coord.workers.child.attempt import Execution
from coord.workers.doctor.findings import findings
from coord.workers.gates import condition_reads, evaluation, windows
from coord.workers.jobs.lifecycle import durable, transitions
from coord.workers.pipelines import adaptation, journals, retry_plan
from coord.workers.pipelines.gating import outdated
from coord.workers.schedules.schedule import Cause
from coord.workers.schedules.scheduler import plan, repairs, replaced_runs, starting
from simulation.cluster.campaign import Outcome
from simulation.jobs import doctor_rules
from simulation.jobs.combinations.operated_nights import run_operated
from simulation.jobs.combinations.repairs import run_gated, run_repairs
from tests.seeds import find_seed
from tests.tiers import sampled

_SEEDS = 600  # searched if the known seed of a mistake no longer finds it
Plant = Callable[[pytest.MonkeyPatch], None]


def test_a_few_seeds_end_with_the_data_of_a_good_night() -> None:
    totals: Counter[str] = Counter()
    for seed in range(8):
        outcome = run_repairs(seed)
        assert outcome.failure == "", f"seed {seed}"
        totals.update(outcome.counts)
    assert min(totals["nights: retries"], totals["intervals: repaired"]) > 0


def test_gated_nightly_runs_pass_for_a_few_seeds() -> None:
    assert [run_gated(seed).failure for seed in range(3)] == [""] * 3


@pytest.mark.parametrize("seed", [56, 111])
def test_a_job_that_is_retried_before_the_steward_has_seen_it_die_is_not_stopped(seed: int) -> None:
    assert run_gated(seed).failure == ""


@pytest.mark.parametrize("seed", [730102654, 730102657])
def test_a_night_whose_upload_was_taken_for_a_straggler_still_runs(seed: int) -> None:
    assert run_gated(seed).failure == ""


@pytest.mark.parametrize("seed", [778675964, 778675996])
def test_a_report_runs_if_a_retry_has_overtaken_the_upstream_backfill(seed):
    assert run_gated(seed).failure == ""


def test_a_stage_that_is_skipped_only_in_the_repair_is_named() -> None:
    outcome = run_repairs(7000230)
    assert (outcome.failure, outcome.counts["nights: behind left files"]) == ("", 1)


@pytest.mark.parametrize("seed", [0, 19, 20, 23, 59, 79, 159, 546, 319046433])
def test_operated_nights_repeat_and_hide_nothing(seed: int) -> None:
    assert run_operated(seed).failure == ""


def test_workers_die_in_operated_nights_while_they_hold_jobs() -> None:
    def has_death(seed):
        outcome = run_operated(seed)
        assert outcome.failure == ""
        return outcome.counts.get("operated nights: jobs held at a death")

    find_seed(range(20), has_death)


async def _no_change(*_: object) -> str:
    return ""


@pytest.mark.parametrize(
    ("owner", "name", "mistake", "finding"),
    [
        (adaptation, "detect_renames", lambda *_: {}, "has succeeded 2 times"),
        (outdated._ScheduleInputs, "_describe_change", _no_change, "does not say so"),
    ],
)
def test_a_repair_that_repeats_or_hides_work_is_found(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, mistake: object, finding: str
) -> None:
    monkeypatch.setattr(owner, name, mistake)
    find_seed(range(100), lambda seed: finding in run_operated(seed).failure)


@pytest.mark.parametrize("run", sampled([run_repairs, run_gated, run_operated]))
@pytest.mark.parametrize(
    ("said", "finding"),
    [([], "is stuck"), ([warning(Subject("queue", "other"), "waits")], "all is done")],
)
def test_a_doctor_that_is_silent_or_never_content_is_found(
    monkeypatch: pytest.MonkeyPatch,
    run: Callable[[int], Outcome],
    said: list[Finding],
    finding: str,
) -> None:
    monkeypatch.setattr(doctor_rules, "findings", lambda facts: said and findings(facts) + said)
    find_seed(range(20), lambda seed: finding in run(seed).failure)


def test_gate_that_counts_jobs_of_earlier_nights_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    honest = windows.count

    def from_the_start(client: Any, places: Any, counted: Any, _: Any, *rest: Any) -> Any:
        return honest(client, places, counted, windows.Mark(0), *rest)

    monkeypatch.setattr(evaluation, "count", from_the_start)
    assert "has begun without ('upload'" in run_gated(0).failure


def _an_early_return_counts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Execution, "_may_be_cut_short", lambda self: self.context.stopping)


def _a_stopped_function_loses_its_journal(patch: pytest.MonkeyPatch) -> None:
    for module in (durable, transitions, journals):
        patch.setattr(module, "is_interrupted", lambda *_: False)


def _later_stages_keep_their_results(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        retry_plan, "iter_sources", lambda _, stage: ((name, "") for name in stage.awaits)
    )


def _what_was_removed_stays_so(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(retry_plan, "_find_needed_outputs", lambda *_: iter(()))


def _any_night_releases_a_report(patch: pytest.MonkeyPatch) -> None:
    async def by_the_clock(*_: object) -> None:
        return None

    patch.setattr(condition_reads._Reader, "_evaluate_by_scheduled_time", by_the_clock)


def _a_backfill_makes_holes(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(plan, "_is_delayed_by_past_run", lambda *_: False)


def _a_past_day_costs_tonight(patch: pytest.MonkeyPatch) -> None:
    honest = starting._next_holder
    patch.setattr(
        starting,
        "_next_holder",
        lambda state, run: None if run.cause is Cause.RUN else honest(state, run),
    )


def _failed_days_lose_their_parameters(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(repairs, "_failed_params", lambda *_: {})


def _a_failed_day_is_charged_again(patch: pytest.MonkeyPatch) -> None:
    async def has_none(*_: object) -> bool:
        return False

    async def has_no_notes(*_: object) -> dict[int, bool]:
        return {}

    async def starts_anew(_: object, __: object, record: object, **___: object) -> object:
        return record

    patch.setattr(repairs.Repairs, "_plan_continuation", starts_anew)
    for module in (repairs, replaced_runs):
        patch.setattr(module, "detect_recorded_steps", has_none)
        patch.setattr(module, "read_step_notes", has_no_notes)


MISTAKES: list[tuple[Plant, int, str]] = [
    (_an_early_return_counts, 40, "the repaired night has"),
    (_a_stopped_function_loses_its_journal, 12, "was charged"),
    (_later_stages_keep_their_results, 4, "the repaired night has"),
    (_what_was_removed_stays_so, 4, "the repaired night has"),
    (_any_night_releases_a_report, 7, "has run before its load"),
    (_a_backfill_makes_holes, 31, "a due time has had no run"),
    (_a_past_day_costs_tonight, 31, "a due time has had no run"),
    (_failed_days_lose_their_parameters, 1, "was never made up for"),
    (_a_failed_day_is_charged_again, 9, "was charged"),
]


@pytest.mark.parametrize(("plant", "known", "finding"), sampled(MISTAKES))
def test_a_planted_mistake_is_found(
    monkeypatch: pytest.MonkeyPatch, plant: Plant, known: int, finding: str
) -> None:
    plant(monkeypatch)
    seeds = (known, *range(known % 2, _SEEDS, 2))
    find_seed(seeds, lambda seed: re.search(finding, run_repairs(seed).failure))
