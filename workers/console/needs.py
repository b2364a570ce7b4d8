"""Finds everything that needs the attention of a person, with the actions that can help.

These are the findings of `coord doctor`, and gates and pipelines that wait for an approval.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Annotated

import msgspec

from coord.diagnostics.finding import Finding, Severity
from coord.errors import Refused
from coord.workers.console.console import Console
from coord.workers.console.offers import (
    Offer,
    approval,
    backfill_offers,
    jobs_text,
    make_up_offer,
    queue_offers,
    retry_offer,
    shut_offer,
)
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.overview.facts import quick_facts
from coord.workers.overview.findings import findings
from coord.workers.overview.run_health import RunHealth
from coord.workers.overview.values import Overview
from coord.workers.pipelines.run import RUN_ENDED, Run
from coord.workers.views.pipeline_text import at_work

SHOWN_MAX = 200  # findings, and as many approvals
EXPLAINED_MAX = 20  # only for programs that import it; all gates and pipelines are examined
ACKNOWLEDGED = "acknowledged"
_ORDER = ("error", "warning", "waits", ACKNOWLEDGED)
_DIGITS = re.compile(r"\d+")


class Seen(msgspec.Struct, frozen=True):
    """A problem as it was shown; see `Finding`."""

    about: Annotated[str, msgspec.Meta(min_length=1, max_length=500)]
    problem: Annotated[str, msgspec.Meta(pattern="^[a-z_]{0,40}$")]
    extent: Annotated[tuple[int, ...], msgspec.Meta(max_length=8)] = ()


class Need(msgspec.Struct, frozen=True):
    """Something that needs attention.

    Attributes:
        severity: "error", "warning", "waits" (for an approval) or "acknowledged".
        kind: "queue", "schedule", "gate", "pipeline", "worker", "member" or another word.
        name: its name; "" if there is only one of its kind.
        texts: what is wrong.
        details: more text, which may contain user data.
        offers: actions that can help.
        title: the name to show instead of `name`, if any.
        dead: the number of dead jobs, if it is a queue.
        suspended: likewise, that of suspended jobs.
        problems: those of its problems that can be acknowledged, or are.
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
    problems: tuple[Seen, ...] = ()


async def find_needs(console: Console, overview: Overview) -> list[Need]:
    """Return everything that needs attention, worst first, and then what is acknowledged."""
    facts = await quick_facts(console.jobs, overview)
    unknown, known = defaultdict[str, list[Finding]](list), defaultdict[str, list[Finding]](list)
    for each in findings(facts):
        if each.acknowledged_by or each.severity is not Severity.NOTE:
            (known if each.acknowledged_by else unknown)[each.about].append(each)
    subjects = _Subjects(overview, facts.runs)
    approvals = [*_gates(facts.runs), *await _pipelines(console, facts.runs)]
    needs = [*approvals[:SHOWN_MAX], *_others("waits", len(approvals), "wait for an approval")]
    for severity, group, rest in (
        ("warning", unknown, "need attention; coord doctor lists them all"),
        (ACKNOWLEDGED, known, "are acknowledged; coord doctor lists them all"),
    ):
        needs += (subjects.need(*each) for each in _in_turns(sorted(group.items()))[:SHOWN_MAX])
        needs += _others(severity, len(group), rest)
    return sorted(
        needs,
        key=lambda it: (_ORDER.index(it.severity), -it.dead, it.kind == "others", it.kind, it.name),
    )


def _others(severity: str, count: int, text: str) -> list[Need]:
    more = count - SHOWN_MAX
    return [Need(severity, "others", "", (f"{more} more {text}",))] if more > 0 else []


def _in_turns(subjects: list[tuple[str, list[Finding]]]) -> list[tuple[str, list[Finding]]]:
    """Order subjects so that a thousand with one kind of trouble do not hide another kind."""
    seen, ranks = Counter[str](), {}
    for about, some in subjects:
        kind = about.partition(" ")[0] + "".join(_DIGITS.sub("", each.text)[:24] for each in some)
        seen[kind] += 1
        ranks[about] = (seen[kind], some[0].severity is not Severity.ERROR)
    return sorted(subjects, key=lambda each: ranks[each[0]])


class _Subjects:
    """What is known about the subjects of findings."""

    def __init__(self, overview: Overview, runs: RunHealth) -> None:
        self._revision = overview.revision
        self._queues = {f"queue {each.name}": each for each in overview.queues}
        self._runs = {f"pipeline {key}": run for key, run in (*runs.failed, *runs.stalled)}
        self._lost = {each.listed.schedule.name: each for each in runs.lost}
        self._schedules = {each.schedule.name: each for each in runs.schedules}
        self._open = {gate.name: gate for gate, _ in runs.open}

    def need(self, about: str, some: list[Finding]) -> Need:
        """Return the need for the findings of one subject, of which the first is the worst."""
        kind, _, name = about.partition(" ")
        queue, run = self._queues.get(about), self._runs.get(about)
        title = run.title if run else ""
        if kind == "schedule" and name in self._schedules:
            title = self._schedules[name].schedule.title
        details = [_detail(each, queue) for each in some]
        return Need(
            severity=ACKNOWLEDGED if some[0].acknowledged_by else some[0].severity.value,
            kind=kind,
            name=name,
            # Findings name a command that shows more. The page has a link instead.
            texts=tuple(finding.text.partition("; see coord ")[0] for finding in some),
            details=tuple(dict.fromkeys(filter(None, details))),
            offers=tuple(self._offers(about, name, {each.problem for each in some})),
            title=title,
            dead=queue.counts[State.DEAD] if queue else 0,
            suspended=queue.suspended if queue else 0,
            problems=tuple(Seen(about, it.problem, it.extent) for it in some if it.problem),
        )

    def _offers(self, about: str, name: str, problems: set[str]) -> Iterator[Offer]:
        if about in self._queues:
            yield from queue_offers(self._queues[about], self._revision)
        if "failed" in problems:
            yield retry_offer(name, self._runs[about])
        if problems & {"missed", "expired"}:
            yield make_up_offer(self._lost[name])
        if "backfill_paused" in problems:
            yield from backfill_offers(self._schedules[name])
        if "held_open" in problems:
            yield shut_offer(self._open[name])


def _detail(finding: Finding, queue: QueueView | None) -> str:
    if by := finding.acknowledged_by:
        return f"Acknowledged by {by}" + (f": {finding.detail}" if finding.detail else "")
    return _pause_text(queue) if queue and finding.problem == "paused" else finding.detail


def _pause_text(queue: QueueView) -> str:
    reason = queue.shut["pause"]
    if reason.startswith("by "):  # the console's default
        return f"Paused {reason}"
    paused = f"Paused by {queue.paused_by}" if queue.paused_by else "Paused"
    return f"{paused}: {reason}" if reason else paused


def _gates(runs: RunHealth) -> Iterator[Need]:
    for found in runs.shut:
        if found.signals:
            gate, since = found.gate, found.state.since_unix_ms
            behind = f"; {_jobs(found.ready)} behind it" if gate.queue else ""
            path, subject = f"/api/v1/gates/{gate.name}/signal", f"gate {gate.name}"
            effect = "The gate opens once its other conditions hold too."
            effect += f" That releases {jobs_text(found.ready)} at present." if gate.queue else ""
            yield Need(
                "waits",
                "gate",
                gate.name,
                (f"waits for somebody to approve {' and '.join(found.signals)}{behind}",),
                (gate.note,) if gate.note else (),
                tuple(
                    approval(path, each, subject, {"signal": each, "since_unix_ms": since}, effect)
                    for each in found.signals
                ),
            )


async def _pipelines(console: Console, runs: RunHealth) -> list[Need]:
    async def need_of(living: tuple[str, Run]) -> Need | None:
        pipeline_id, run = living
        try:
            if not (await console.pipelines.spec(pipeline_id)).signal_names:
                return None
            found = await console.pipelines.explain(pipeline_id, brief=True)
        except Refused:
            return None  # it was removed in the meantime
        signals = dict.fromkeys(name for stage in found.stages for name in stage.signals)
        path, texts = f"/api/v1/pipelines/{pipeline_id}/signals", (f"waits: {found.waits_for}",)
        effect = "The stages that wait for it start once their other conditions hold too."
        offers = tuple(approval(path, each, run.title, {"name": each}, effect) for each in signals)
        return (
            Need("waits", "pipeline", pipeline_id, texts, (), offers, run.title) if offers else None
        )

    waiting = [
        each for each in runs.living if each[1].state not in RUN_ENDED and not at_work(each[1])
    ]
    return list(filter(None, await with_each(waiting, need_of)))


def _jobs(ready: int) -> str:
    return f"{ready} jobs are ready" if ready != 1 else "1 job is ready"
