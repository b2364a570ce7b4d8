"""Mistakes where two features meet; the simulation of combinations must find each by itself."""

import re
from collections.abc import Callable
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import job_reasons
from coord.workers.gates import chore, condition_reads, released
from coord.workers.gates.conditions import QueueSize
from coord.workers.jobs.calls import order
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.jobs.lifecycle.transitions import PendingTxn, admit_if
from coord.workers.limits import chore as admission
from coord.workers.limits import queue_access
from coord.workers.limits.revoker import Revoker
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.scheduler import deadlines
from coord.workers.schedules.scheduler import plan as schedule_plan
from coord.workers.worker.held_job import HeldJob
from simulation.jobs.combinations.plan import draw_plan
from simulation.jobs.combinations.run import run_seed
from tests.seeds import find_seed
from tests.tiers import sampled

Plant = Callable[[pytest.MonkeyPatch], None]


def _returned_jobs_stay_behind(patch: pytest.MonkeyPatch) -> None:
    """A batch gate closes once its jobs are claimed, and those that come back stay behind it."""
    patch.setattr(released.Release, "covers_returned", lambda *_: False)


def _prefetched_jobs_stay_behind(patch: pytest.MonkeyPatch) -> None:
    """Likewise, but only the jobs that a busy worker has claimed ahead and returned."""
    patch.setattr(released, "is_returned", lambda kv, job: kv.claims > 0 or job.was_started)


def _parked_jobs_do_not_count(patch: pytest.MonkeyPatch) -> None:
    """A gate waits for a size that a limit never lets the ready jobs reach."""
    honest = condition_reads.counted_prefixes

    def counted(places: Places, leaf: Any) -> tuple[bytes, ...]:
        is_size = isinstance(leaf, QueueSize) and leaf.place == "ready"
        return honest(places, leaf)[: 1 if is_size else None]

    patch.setattr(condition_reads, "counted_prefixes", counted)


def _batch_ends_before_its_parked_jobs(patch: pytest.MonkeyPatch) -> None:
    """A batch gate takes a queue for empty in which jobs are parked."""

    async def is_needed(_: object, state: Any, reading: Any) -> bool:
        return bool(reading.ready - (reading.parked if state.is_open else 0))

    patch.setattr(chore.GateUpdater, "_has_jobs_to_release", is_needed)


def _late_jobs_pass(patch: pytest.MonkeyPatch) -> None:
    """A job that was delayed or dead when a gate opened is taken for a member of the batch."""
    patch.setattr(released, "in_line_since", lambda *_: 1)


def _admitted_jobs_leave_their_batch(patch: pytest.MonkeyPatch) -> None:
    """A member is taken for a new job once its limit has admitted it."""
    patch.setattr(released, "in_line_since", lambda kv, _: kv.create_revision)


def _rate_binds_admissions(patch: pytest.MonkeyPatch) -> None:
    """Tokens are spent on jobs that no worker has room for, which then start together."""

    def too_large_for_the_mark(*args: Any, metered: bool = False, **options: Any) -> PendingTxn:
        if metered:
            raise Misuse("no room")
        return admit_if(*args, **options)

    patch.setattr(admission, "admit_if", too_large_for_the_mark)


def _restart_needs_no_token(patch: pytest.MonkeyPatch) -> None:
    """The jobs of a lost worker all start again at once."""
    patch.setattr(HeldJob, "needs_token", False)


def _closed_queue_keeps_its_slots(patch: pytest.MonkeyPatch) -> None:
    """Jobs that cannot start are admitted, and keep others from a limit."""

    async def always_open(client: Any, places: Places, queue: str) -> released.Access:
        found = await released.read_access(client, places, queue)
        return released.Access(found.revision, released.EVERY_REVISION)

    patch.setattr(queue_access, "read_access", always_open)
    patch.setattr(Revoker, "_find_blockers", lambda *_: {})


def _order_is_only_a_limit(patch: pytest.MonkeyPatch) -> None:
    """Jobs of one key run one at a time, but a retry goes to the back."""
    patch.setattr(order, "build_enter_line_ops", lambda *_: [])


def _pause_is_not_explained(patch: pytest.MonkeyPatch) -> None:
    """The explanation of a job leaves out what closes its queue."""

    async def nothing_closes(*_: object) -> dict[str, str]:
        return {}

    patch.setattr(job_reasons, "find_queue_blockers", nothing_closes)


def _deployment_undoes_edits(patch: pytest.MonkeyPatch) -> None:
    """A source that has changed in one setting sets all of them."""
    patch.setattr("coord.workers.reconcile.plan.merge", lambda _, __, new, ___: (new, set()))


def _edit_overwrites_a_deployment(patch: pytest.MonkeyPatch) -> None:
    """An edit stores what it has made of a schedule that has changed since it was read."""
    honest = EditContext.put
    patch.setattr(EditContext, "put", lambda at, name, by, new, _: honest(at, name, by, new, None))


def _backfill_starts_all_at_once(patch: pytest.MonkeyPatch) -> None:
    """A backfill does not count the runs that have not ended."""
    patch.setattr(schedule_plan, "_backfill_capacity", lambda *_: schedule_plan.DUE_TIMES_MAX)


def _any_run_meets_its_deadline(patch: pytest.MonkeyPatch) -> None:
    """A deadline asks only whether its due time has fired."""

    async def always(*_: object) -> bool:
        return True

    patch.setattr(deadlines, "has_reached", always)


# CI runs the first and the eleventh, which many seeds show.
MISTAKES = [
    (_pause_is_not_explained, {"pause"}, "but is explained as"),
    (_prefetched_jobs_stay_behind, {"gates", "prefetch"}, "waits without a reason"),
    (_parked_jobs_do_not_count, {"gates", "limits"}, r"gate \w+ stays shut without a reason"),
    (_batch_ends_before_its_parked_jobs, {"gates", "limits"}, "of its batch behind"),
    (_late_jobs_pass, {"gates", "delay"}, "was claimed while shut"),
    (_admitted_jobs_leave_their_batch, {"gates", "limits"}, "without a reason"),
    (_rate_binds_admissions, {"rates"}, "jobs started within"),
    (_restart_needs_no_token, {"rates"}, "jobs started within"),
    (_closed_queue_keeps_its_slots, {"limits", "pause"}, "(?s)without a reason.*is full"),
    (_deployment_undoes_edits, {"schedules"}, "the schedule was changed to"),
    (_order_is_only_a_limit, {"order"}, "is out of order"),
    (_edit_overwrites_a_deployment, {"schedules"}, "the schedule was changed to"),
    (_returned_jobs_stay_behind, {"gates"}, "(?s)without a reason.*closed by gate"),
    (_backfill_starts_all_at_once, {"schedules", "backfills"}, "overlaps"),
    (_any_run_meets_its_deadline, {"schedules", "deadlines"}, "is not reported"),
]


@pytest.mark.parametrize(
    ("plant", "needs", "said"), sampled(MISTAKES), ids=[each[0].__name__ for each in MISTAKES]
)
def test_a_planted_mistake_is_found(
    monkeypatch: pytest.MonkeyPatch, plant: Plant, needs: set[str], said: str
) -> None:
    def shows(seed: int) -> bool:
        # Seeds without the features are skipped only to save time.
        has_features = needs <= set(draw_plan(seed).features)
        return has_features and bool(re.search(said, run_seed(seed).failure))

    plant(monkeypatch)
    found = find_seed(range(1_000), shows)
    monkeypatch.undo()
    assert run_seed(found).failure == ""


@pytest.mark.parametrize(("share", "said"), [(0, "before its"), (2, "after its")])
def test_wrong_retry_for_duration_is_detected(
    monkeypatch: pytest.MonkeyPatch, share: int, said: str
) -> None:
    def after_failure(job: Job, attempt: int, now_unix_ms: int, due_unix_ms: int) -> Job:
        since_unix_ms = now_unix_ms + (share - 1) * job.retry_for_ms
        return right(job, attempt, since_unix_ms, due_unix_ms)

    right = retry_time.after_failure
    monkeypatch.setattr(retry_time, "after_failure", after_failure)
    found = find_seed(range(3, 1_000, 10), lambda seed: said in run_seed(seed).failure)
    monkeypatch.undo()
    outcome = run_seed(found)
    assert outcome.failure == ""
    assert outcome.counts["jobs that were retried for their whole time"]
