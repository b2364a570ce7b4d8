"""The actions that the overview offers for a problem."""

from collections.abc import Iterator
from typing import Any

import msgspec

from coord.workers.doctor.missed_runs import LostDue
from coord.workers.gates.gate import Gate
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.run_info import RunInfo
from coord.workers.jobs.states import State
from coord.workers.pipelines.run import Run


class Offer(msgspec.Struct, frozen=True):
    """An action that can help: POST `body` to `path`.

    `subject` names what it changes, for messages; it is empty if the path tells.
    """

    label: str
    path: str
    body: dict[str, Any] = {}
    subject: str = ""


def build_queue_offers(queue: QueueView, *, may_retry: bool = True) -> Iterator[Offer]:
    """Yield offers to resume a paused queue, and to retry its dead jobs."""
    name = queue.name
    if "pause" in queue.shut:
        yield Offer("Resume", f"/api/v1/queues/{name}/resume")
    if may_retry and (count := queue.counts[State.DEAD]):
        jobs = f"{count} dead job{'s' * (count != 1)}"
        body = {"match": {"queue": [name], "state": [State.DEAD.value]}}
        yield Offer(f"Retry {jobs}", "/api/v1/bulk/jobs/retry", body, f"{jobs} in queue {name}")


def build_retry_offer(pipeline: str, run: Run) -> Offer:
    """Return the offer to continue a failed pipeline."""
    return Offer("Retry the pipeline", f"/api/v1/pipelines/{pipeline}/retry", subject=run.title)


def build_catch_up_offer(lost: LostDue) -> Offer:
    """Return the offer to start a schedule's missed or expired run."""
    schedule = lost.listed.schedule
    for_due = {} if lost.is_for_now else {"due": lost.due.isoformat()}
    only_once = {"repair": True} if for_due and schedule.pipeline is None else {}
    return Offer(
        label="Start missed run" if schedule.pipeline else "Send now",
        path=f"/api/v1/schedules/{schedule.name}/run",
        body={**for_due, **only_once},
    )


def build_continue_offer(schedule: str, run: str, *, failed: bool) -> Offer:
    """Return the offer to start the stopped or the failed jobs that a run has spawned."""
    label = "Retry failed" if failed else "Continue"
    return Offer(
        label, f"/api/v1/schedules/{schedule}/continue-run", {"run": run, "failed": failed}
    )


def build_recompute_offer(origin: RunInfo) -> Offer:
    """Return the offer to rerun the outdated runs from one run on, also those downstream."""
    return Offer(
        f"Recompute {origin.schedule}",
        f"/api/v1/schedules/{origin.schedule}/backfill/outdated",
        {"first": str(origin.day)},
    )


def build_close_offer(gate: Gate) -> Offer:
    """Return the offer to close a gate that is held open."""
    return Offer("Close gate", f"/api/v1/gates/{gate.name}/shut")
