"""Finds everything that needs the attention of a person, with the actions that can help.

These are the findings of `coord doctor`, and gates and pipelines that wait for an approval.
"""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import groupby
from typing import Any

import msgspec

from coord.diagnostics.finding import Finding, Severity
from coord.errors import Refused
from coord.workers.console.console import Console
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.overview.facts import quick_facts
from coord.workers.overview.findings import findings
from coord.workers.overview.run_health import RunHealth
from coord.workers.overview.values import Overview
from coord.workers.pipelines.job_explanation import GATE
from coord.workers.pipelines.run import RUN_ENDED, Run
from coord.workers.views.pipeline_text import at_work

SHOWN_MAX = 200  # findings, and as many approvals
EXPLAINED_MAX = 20  # only for programs that import it; all gates and pipelines are examined
_DIGITS = re.compile(r"\d+")


class Offer(msgspec.Struct, frozen=True):
    """An action that can help: POST `body` to `path`, after asking `question` if there is one."""

    label: str
    path: str
    body: dict[str, Any] = {}
    question: str = ""


class Need(msgspec.Struct, frozen=True):
    """Something that needs attention.

    Attributes:
        severity: "error", "warning" or "waits" (for an approval).
        kind: "queue", "schedule", "gate", "pipeline", "worker", "member" or another word.
        name: its name; "" if there is only one of its kind.
        texts: what is wrong.
        details: more text, which may contain user data.
        offers: actions that can help.
        title: the name to show instead of `name`, if any.
        dead: the number of dead jobs, if it is a queue.
        suspended: likewise, that of suspended jobs.
    """

    severity: str
    kind: str
    name: str
    texts: tuple[str, ...]
    details: tuple[str, ...] = ()
    offers: tuple[Offer, ...] = ()
    title: str = ""
    dead: int = 0
    suspended: int = 0


async def find_needs(console: Console, overview: Overview) -> list[Need]:
    """Return everything that needs attention, worst first."""
    facts = await quick_facts(console.jobs, overview)
    found = findings(facts)
    serious = [finding for finding in found if finding.severity is not Severity.NOTE]
    by_subject = sorted(serious, key=lambda finding: finding.about)
    approvals = [*_gates(facts.runs), *await _pipelines(console, facts.runs)]
    gated = _gated_queues(overview) | {
        f"pipeline {need.name}" for need in approvals if need.kind == "pipeline"
    }
    subjects = [
        (about, list(some))
        for about, some in groupby(by_subject, key=lambda finding: finding.about)
        if about not in gated
    ]
    subjects = _in_turns(subjects)
    queues = {f"queue {each.name}": each for each in overview.queues}
    needs = [
        _need(overview, facts.runs, about, some, queues.get(about))
        for about, some in subjects[:SHOWN_MAX]
    ]
    if others := len(subjects[SHOWN_MAX:]):
        text = f"{others} more need attention; coord doctor lists them all"
        needs.append(Need("warning", "others", "", (text,)))
    needs += approvals[:SHOWN_MAX]
    if others := len(approvals[SHOWN_MAX:]):
        needs.append(Need("waits", "others", "", (f"{others} more wait for an approval",)))
    order = ("error", "warning", "waits")
    return sorted(
        needs,
        key=lambda need: (
            order.index(need.severity),
            -need.dead,
            need.kind == "others",
            need.kind,
            need.name,
        ),
    )


def _in_turns(subjects: list[tuple[str, list[Finding]]]) -> list[tuple[str, list[Finding]]]:
    """Order subjects so that a thousand with one kind of trouble do not hide another kind."""
    seen, ranks = Counter[str](), {}
    for about, some in subjects:
        kind = about.partition(" ")[0] + "".join(_DIGITS.sub("", each.text)[:24] for each in some)
        seen[kind] += 1
        ranks[about] = (seen[kind], some[0].severity is not Severity.ERROR)
    return sorted(subjects, key=lambda each: ranks[each[0]])


def _gated_queues(overview: Overview) -> set[str]:
    """Return the queues whose only finding is a closed gate; the gate itself is listed instead."""
    return {
        f"queue {queue.name}"
        for queue in overview.queues
        if queue.shut and not (queue.counts[State.DEAD] or queue.suspended)
        if all(why.startswith(GATE) for why in queue.shut)
    }


def _need(
    overview: Overview, runs: RunHealth, about: str, some: list[Finding], queue: QueueView | None
) -> Need:
    kind, _, name = about.partition(" ")
    # Findings name a command that shows more. The page has a link instead.
    texts = tuple(finding.text.partition("; see coord ")[0] for finding in some)
    details = tuple(finding.detail for finding in some if finding.detail)
    offers = _queue_offers(queue, overview.revision) if queue else _run_offers(runs, kind, name)
    if queue and "pause" in queue.shut:
        details = (_pause_text(queue), *details)
    run = dict((*runs.failed, *runs.stalled)).get(name) if kind == "pipeline" else None
    return Need(
        severity=some[0].severity.value,
        kind=kind,
        name=name,
        texts=texts,
        details=details,
        offers=tuple(offers),
        title=run.title if run else "",
        dead=queue.counts[State.DEAD] if queue else 0,
        suspended=queue.suspended if queue else 0,
    )


def _pause_text(queue: QueueView) -> str:
    reason = queue.shut["pause"]
    if reason.startswith("by "):  # the console's default
        return f"Paused {reason}"
    paused = f"Paused by {queue.paused_by}" if queue.paused_by else "Paused"
    return f"{paused}: {reason}" if reason else paused


def _run_offers(runs: RunHealth, kind: str, name: str) -> Iterator[Offer]:
    if kind == "pipeline" and name in dict(runs.failed):
        question = f"Continue {dict(runs.failed)[name].title}? Its failed jobs run again."
        yield Offer("Retry the pipeline", f"/api/v1/pipelines/{name}/retry", question=question)
    if kind != "schedule" or any((each.kind, each.name) == (kind, name) for each in runs.conflicts):
        return
    health = next((each for each in runs.schedules if each.schedule.name == name), None)
    if health and health.backfill and health.backfill.paused:
        period = {"period": (health.backfill.after_unix_ms, health.backfill.until_unix_ms)}
        path = f"/api/v1/schedules/{name}/backfill/resume"
        yield Offer("Resume the backfill", path, period, f"Resume the backfill of {name}?")
    elif not (health and (health.skipping or health.is_overdue)):  # a new run would not help
        shown = {"revision": health.revision} if health else {}
        yield Offer("Run now", f"/api/v1/schedules/{name}/run", shown, f"Run schedule {name} now?")


def _queue_offers(queue: QueueView, revision: int) -> Iterator[Offer]:
    if "pause" in queue.shut:
        question = f"Resume queue {queue.name}? Its waiting jobs then start."
        yield Offer("Resume", f"/api/v1/queues/{queue.name}/resume", question=question)
    if dead := queue.counts[State.DEAD]:
        match = {"queue": [queue.name], "state": [State.DEAD.value], "until_revision": revision}
        question = f"Retry {dead} dead {'jobs' if dead > 1 else 'job'} of {queue.name}?"
        yield Offer(f"Retry {dead} dead", "/api/v1/bulk/jobs/retry", {"match": match}, question)


def _gates(runs: RunHealth) -> Iterator[Need]:
    for found in runs.shut:
        if found.signals:
            gate, since = found.gate, found.state.since_unix_ms
            behind = f"; {_jobs(found.ready)} behind it" if gate.queue else ""
            path, subject = f"/api/v1/gates/{gate.name}/signal", f"gate {gate.name}"
            yield Need(
                "waits",
                "gate",
                gate.name,
                (f"waits for somebody to approve {' and '.join(found.signals)}{behind}",),
                (gate.note,) if gate.note else (),
                tuple(
                    _approval(path, each, subject, {"signal": each, "since_unix_ms": since})
                    for each in found.signals
                ),
            )


async def _pipelines(console: Console, runs: RunHealth) -> list[Need]:
    async def approval(living: tuple[str, Run]) -> Need | None:
        pipeline_id, run = living
        try:
            if not (await console.pipelines.spec(pipeline_id)).signal_names:
                return None
            found = await console.pipelines.explain(pipeline_id, brief=True)
        except Refused:
            return None  # it was removed in the meantime
        signals = dict.fromkeys(name for stage in found.stages for name in stage.signals)
        path, texts = f"/api/v1/pipelines/{pipeline_id}/signals", (f"waits: {found.waits_for}",)
        offers = tuple(_approval(path, each, run.title, {"name": each}) for each in signals)
        return (
            Need("waits", "pipeline", pipeline_id, texts, (), offers, run.title) if offers else None
        )

    waiting = [
        each for each in runs.living if each[1].state not in RUN_ENDED and not at_work(each[1])
    ]
    return list(filter(None, await with_each(waiting, approval)))


def _jobs(ready: int) -> str:
    return f"{ready} jobs are ready" if ready != 1 else "1 job is ready"


def _approval(path: str, signal: str, subject: str, body: dict[str, Any]) -> Offer:
    return Offer(f"Approve {signal}", path, body, f"Approve {signal} for {subject}?")
