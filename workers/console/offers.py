"""The actions that the overview offers for a problem, with their confirmation texts."""

from collections.abc import Iterator
from typing import Any

import msgspec

from coord.workers.doctor.missed_runs import LostDue
from coord.workers.formatting.redaction import redacted
from coord.workers.gates.gate import Gate
from coord.workers.jobs.fields.encoded import describe_encoded_args
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.run_info import RunInfo, due_text
from coord.workers.jobs.states import State
from coord.workers.pipelines.run import Run


class Offer(msgspec.Struct, frozen=True):
    """An action that can help: POST `body` to `path`, after asking `question` if there is one.

    Attributes:
        changes: for the question, each a label with the texts before and after.
        effect: what will be sent or repeated.
        arguments: those of the job that it starts, without secrets.
        subject: what it changes, for messages; "" if the path tells.
    """

    label: str
    path: str
    body: dict[str, Any] = {}
    question: str = ""
    changes: tuple[tuple[str, str, str], ...] = ()
    effect: str = ""
    arguments: dict[str, Any] = {}
    subject: str = ""


def build_queue_offers(
    queue: QueueView, revision: int, *, may_retry: bool = True
) -> Iterator[Offer]:
    """Yield offers to resume a paused queue, and to retry its dead jobs up to `revision`."""
    name = queue.name
    if "pause" in queue.shut:
        yield Offer("Resume", f"/api/v1/queues/{name}/resume")
    if may_retry and (dead_count := queue.counts[State.DEAD]):
        match = {"queue": [name], "state": [State.DEAD.value], "until_revision": revision}
        subject = f"{jobs_text(dead_count, 'dead ')} in queue {name}"
        yield Offer(
            label=f"Retry {jobs_text(dead_count, 'dead ')}",
            path="/api/v1/bulk/jobs/retry",
            body={"match": match},
            question=f"Retry {subject}?",
            changes=((jobs_text(dead_count), "dead", "ready"),),
            effect="Each job runs again and repeats what it did before it failed. Finished steps "
            "of durable functions are not repeated. A run stays dead if its schedule was stopped "
            "or corrected since, or if it has expired.",
            subject=subject,
        )


def build_retry_offer(pipeline: str, run: Run) -> Offer:
    """Return the offer to continue a failed pipeline."""
    return Offer("Retry the pipeline", f"/api/v1/pipelines/{pipeline}/retry", subject=run.title)


def build_catch_up_offer(lost: LostDue) -> Offer:
    """Return the offer to start a schedule's missed or expired run."""
    schedule = lost.listed.schedule
    due = due_text(lost.due)
    for_due = {} if lost.is_for_now else {"due": lost.due.isoformat()}
    only_once = {"repair": True} if for_due and schedule.pipeline is None else {}
    return Offer(
        label="Start missed run" if schedule.pipeline else "Send now",
        path=f"/api/v1/schedules/{schedule.name}/run",
        body={"revision": lost.listed.revision, **for_due, **only_once},
        question=f"Start the missed run of {schedule.title or schedule.name} for {due}?",
        changes=((f"Run of {due}", lost.how, "starts now"),),
        effect=f"This runs {schedule.runs} once, with the schedule's current settings.",
        arguments=redacted(describe_encoded_args(schedule.job.args)),
    )


def build_recompute_offer(origin: RunInfo) -> Offer:
    """Return the offer to rerun the outdated runs from one run on, also those downstream."""
    return Offer(
        f"Recompute {origin.schedule}",
        f"/api/v1/schedules/{origin.schedule}/backfill/outdated",
        {"first": str(origin.day)},
        f"Recompute the outdated runs of {origin.schedule}, and the runs that depend on them?",
    )


def build_close_offer(gate: Gate) -> Offer:
    """Return the offer to close a gate that is held open."""
    return Offer("Close gate", f"/api/v1/gates/{gate.name}/shut")


def jobs_text(count: int, kind: str = "") -> str:
    """Return "1 job" or "2 dead jobs"."""
    return f"{count} {kind}job{'' if count == 1 else 's'}"
