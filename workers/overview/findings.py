"""Judges health, for `coord doctor`, the console, the metrics and so the alerts. Pure functions.

An error or a warning describes the present: it is gone as soon as its cause is.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from coord.diagnostics.cluster_findings import LAG_ENTRIES as LAG_ENTRIES
from coord.diagnostics.cluster_findings import SLOW_TURN_MS as SLOW_TURN_MS
from coord.diagnostics.cluster_findings import cluster_findings, off_text, version_findings
from coord.diagnostics.finding import Finding, Severity, error, note, warning
from coord.durations import span_text
from coord.workers.app.context import WAITS_FOR
from coord.workers.gates.conditions import Time, Waited, leaves
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.jobs.queries.lookup import JobStatus
from coord.workers.jobs.queries.queues import PAUSE, QueueView, waited_ms
from coord.workers.jobs.quota import QUEUE_PREFIX
from coord.workers.jobs.states import State
from coord.workers.overview.acknowledgements import as_acknowledged
from coord.workers.overview.builds import build_findings
from coord.workers.overview.facts import Facts, QueueFacts, free_slots, why_in_short
from coord.workers.overview.relays import relay_findings
from coord.workers.overview.run_findings import run_findings
from coord.workers.overview.run_health import STALLED_MS, RunHealth
from coord.workers.overview.values import Overview
from coord.workers.pipelines.job_explanation import GATE
from coord.workers.schedules.starting.plan import is_settled_ahead

__all__ = ["Finding", "Severity", "findings", "is_healthy"]

LATE_MS = 10_000  # what should have happened earlier than this is late
WAITED_MS = 30_000
WAITED_LONG_MS = 600_000
AHEAD_MS = 2_000  # difference to this machine's clock
SLOW_READ_MS = 250.0
QUOTA_SHARE = 0.8
CAUSES_TOLD = 5


def findings(facts: Facts) -> list[Finding]:
    """Return all findings, the most severe first."""
    found = [*cluster_findings(facts.members, facts.cluster), *_store(facts)]
    if facts.overview is not None:
        found += [error("hold", f"no worker may enter: {it}").named("held") for it in facts.holds]
        if facts.holds:
            text = "workers that wait are not listed; queues and schedules are unserved meanwhile"
            found.append(note("hold", text))
        else:
            found += _stewardship(facts, facts.overview)
        found += _workers(facts, facts.overview)
        errors = defaultdict[str, list[ErrorGroup]](list)
        for group in facts.overview.errors:
            errors[group.queue].append(group)
        for queue in facts.queues:
            found += _queue(facts, facts.overview, queue)
            found += _dead(f"queue {queue.view.name}", queue, errors[queue.view.name])
        found += [error(it.about, it.text).named("unrunnable") for it in facts.overview.unrun]
        found += _schedules(facts, facts.overview)
        found += run_findings(facts.runs, facts.unix_ms)
        found += gate_findings(facts.runs, facts.overview.queues, facts.unix_ms)
        found += _limits(facts)
        found += _quotas(facts)
        found += facts.flows
        found += facts.protections
        found += relay_findings(facts.relays, facts.unix_ms)
        found += build_findings(facts.builds, facts.unix_ms)
    found = [as_acknowledged(each, facts.acknowledgements, facts.unix_ms) for each in found]
    order = list(Severity)
    return sorted(found, key=lambda finding: order.index(finding.severity))


def is_healthy(found: list[Finding]) -> bool:
    """Tell whether there are only notes."""
    return all(finding.severity is Severity.NOTE for finding in found)


def _jobs(count: int) -> str:
    return f"{count} job is" if count == 1 else f"{count} jobs are"


def _quotas(facts: Facts) -> Iterator[Finding]:
    closed = {QUEUE_PREFIX + each.view.name: each.view.shut for each in facts.queues}
    for view in facts.quotas:
        if view.is_full:
            causes = ", ".join(sorted(closed.get(view.name, ())))
            drain = f"open its queue (closed by {causes})" if causes else "add workers"
            helps = f"{drain}, cancel jobs, or raise it: coord quota set {view.name}"
            text = f"is full ({view}), and refuses new jobs; {helps}"
            yield warning(f"quota {view.name}", text).named("full")
        elif view.share >= QUOTA_SHARE:
            text = f"is {view.share:.0%} used ({view})"
            yield warning(f"quota {view.name}", text).named("nearly_full")


def _store(facts: Facts) -> Iterator[Finding]:
    if facts.trouble:
        yield error("store", f"does not answer: {facts.trouble}")
    if facts.read_ms and (median := facts.read_ms[len(facts.read_ms) // 2]) > SLOW_READ_MS:
        yield warning("store", f"a read takes {median:.0f} ms")


# --- workers ------------------------------------------------------------------------------------


def _stewardship(facts: Facts, overview: Overview) -> Iterator[Finding]:
    waiting = sum(
        queue.counts[state] for queue in overview.queues for state in (State.LATER, State.PARKED)
    )
    work = waiting + overview.schedules_count + overview.pipelines_count
    if not overview.steward and (overview.workers or work):
        text = "there is none: due jobs, limits, schedules and pipelines do not proceed"
        yield error("steward", f"{text}; living workers: {len(overview.workers)}")
    if facts.due_unix_ms is not None and facts.unix_ms - facts.due_unix_ms > LATE_MS:
        late = span_text(facts.unix_ms - facts.due_unix_ms)
        yield error(
            "steward", f"entries due {late} ago are not handled, or clocks differ by that much"
        )


def _workers(facts: Facts, overview: Overview) -> Iterator[Finding]:
    if not overview.workers:
        yield note("workers", "none lives")
    versions = {worker.name: worker.version for worker in overview.workers}
    yield from version_findings("workers", versions)
    for worker in overview.workers:
        about = f"worker {worker.name}"
        if worker.version_fault:
            yield error(about, worker.version_fault)
        yield from (warning(about, text).named("strained") for text in worker.warnings)
        if worker.ending:
            yield note(about, f"was asked to {worker.ending}; it holds {worker.held} jobs")
        times = [worker.started_unix_ms, *(job.started_unix_ms for job in worker.jobs)]
        ahead_ms = max(times) - facts.unix_ms
        if abs(worker.clock_ahead_ms) >= AHEAD_MS:
            yield warning(about, f"its clock is {off_text(worker.clock_ahead_ms)} the members'")
        elif ahead_ms > AHEAD_MS:
            text = f"its clock is at least {span_text(ahead_ms)} ahead of this machine's"
            yield warning(about, text)


def _queue(facts: Facts, overview: Overview, queue: QueueFacts) -> Iterator[Finding]:
    view, about = queue.view, f"queue {queue.view.name}"
    ready, parked = view.counts[State.READY], view.counts[State.PARKED]
    oldest_ms = 0
    waits = f"{_jobs(ready)} ready"
    if queue.oldest is not None and queue.oldest.created_unix_ms:
        oldest_ms = facts.unix_ms - queue.oldest.created_unix_ms
        if oldest_ms < -AHEAD_MS:
            text = f"its first job is from the future, by {span_text(-oldest_ms)}: clocks differ"
            yield warning(about, text)
        waits += f", the first was enqueued {span_text(oldest_ms)} ago"
    if view.shut:
        is_paused = not all(why.startswith(GATE) for why in view.shut)  # see `gate_findings`
        severity = Severity.WARNING if is_paused and (ready or parked) else Severity.NOTE
        counts = f"{_jobs(ready)} ready" + (f", {parked} parked" if parked else "")
        text = f"is closed by {', '.join(sorted(view.shut))}; {counts}"
        yield Finding(severity, about, text, view.shut.get(PAUSE.decode(), ""), "paused")
    elif facts.holds and not queue.served_by:
        pass  # the finding about the hold stands for all queues
    elif parked and not (ready or queue.served_by):
        text = f"{_jobs(parked)} parked, and no living worker runs this queue"
        yield error(about, text).named("unserved")
    elif ready and not queue.served_by:
        yield error(about, f"{waits}, and no living worker runs this queue").named("unserved")
    elif ready and (waiting := _waiting_for_others(overview, queue)):
        detail = "\n".join(f"{job} {message}" for job, message in waiting.items())
        text = (
            f"{waits}, and all slots that serve it are held by jobs that wait for others' results"
        )
        yield error(about, f"{text}: start a worker", detail).named("deadlocked")
    elif ready and about in facts.unmoved:
        text = f"{waits}, though {free_slots(overview, queue)} slots are free"
        yield warning(about, text).named("waiting")
    elif ready and _has_waited_long(facts, view):
        yield warning(about, f"{waits}; its workers do not keep up").named("waiting")
    elif ready and oldest_ms > WAITED_MS:
        yield note(about, waits)
    if view.suspended and not facts.flows:  # which name them by cause, but quick facts lack
        text = f"{_jobs(view.suspended)} suspended until a fix or a decision; see coord errors"
        yield warning(about, text).named("suspended", view.suspended)
    yield from map(_blocking, queue.blocked)


def _has_waited_long(facts: Facts, view: QueueView) -> bool:
    """Tell whether a job has waited long for a worker; its time at a gate does not count."""
    opened = (state.since_unix_ms for gate, state in facts.runs.open if gate.queue == view.name)
    return waited_ms(view, facts.unix_ms) > WAITED_LONG_MS and all(
        facts.unix_ms - each > WAITED_LONG_MS for each in opened
    )


def _blocking(blocked: tuple[JobStatus, int]) -> Finding:
    dead, count = blocked
    text = f"is dead, and {_jobs(count)} waiting behind it for its order key: retry or delete it"
    return error(f"job {dead.id}", text).named("blocking")


def _waiting_for_others(overview: Overview, queue: QueueFacts) -> dict[str, str]:
    """Return what the running jobs wait for, if all slots of a queue's workers are waiting."""
    found: dict[str, str] = {}
    for worker in overview.workers:
        if worker.name in queue.served_by:
            running = [job.id for job in worker.jobs if job.started_unix_ms]
            said = {
                job: overview.progress[job].message for job in running if job in overview.progress
            }
            waiting = {job: text for job, text in said.items() if text.startswith(WAITS_FOR)}
            if len(waiting) < worker.slots:
                return {}
            found |= waiting
    return found


def _dead(about: str, queue: QueueFacts, groups: list[ErrorGroup]) -> Iterator[Finding]:
    dead = queue.view.counts[State.DEAD]
    if not dead:
        return
    causes = [(found.name, why_in_short(found)) for found in queue.dead]
    causes += [(each.name, each.text) for each in groups if each.dead]
    ended = (found.ending.ended_unix_ms for found in queue.dead if found.ending)
    extent = dead, max((*ended, *(each.last_unix_ms for each in groups if each.dead)), default=0)
    missing = sorted({name for name, cause in causes if cause.startswith("no job function named")})
    if missing:
        text = f"jobs died because workers know no function {', '.join(missing)}"
        text += ": start workers with the application that has it"
        yield error(about, text).named("dead", *extent)
    told = [each for each in groups if each.dead][:CAUSES_TOLD]
    lines = [f"{each.dead} x {each.text}" for each in told]
    if (others := dead - sum(each.dead for each in told)) > 0:
        lines.append(f"{others} x other errors" if told else "not yet grouped by their errors")
    names = ", ".join(
        sorted({each.name for each in told} or {each.name for each in queue.dead})[:CAUSES_TOLD]
    )
    text = f"{_jobs(dead)} dead, of {names}; see coord errors"
    yield warning(about, text, "\n".join(lines)).named("dead", *extent)


# --- schedules and limits -----------------------------------------------------------------------


def _schedules(facts: Facts, overview: Overview) -> Iterator[Finding]:
    for listed in overview.schedules:
        about = f"schedule {listed.schedule.name}"
        next_unix_ms = listed.next_unix_ms
        if next_unix_ms is not None and facts.unix_ms - next_unix_ms > LATE_MS:
            late = span_text(facts.unix_ms - next_unix_ms)
            say = note if facts.holds else error
            yield say(about, f"was due {late} ago and has not fired").named("late")
        if is_settled_ahead(listed.state, facts.unix_ms):
            until = span_text(listed.state.settled_unix_ms - facts.unix_ms)
            text = f"is settled for the next {until}, as a clock was wrong; the steward corrects it"
            yield error(about, text).named("settled_ahead")


def _limits(facts: Facts) -> Iterator[Finding]:
    # A job waits for all its limits, so jobs of a limit with room may be waiting for another one.
    any_full = any(limit.room == 0 and limit.waiting_count for limit in facts.limits)
    for limit in facts.limits:
        room, waiting = limit.room, limit.waiting_count
        if not waiting:
            continue
        about = f"limit {limit.name}"
        if about in facts.unmoved and not any_full:
            what = limit.rule.cost if limit.rule and limit.rule.cost else "jobs"
            passes = "has no rule" if room is None else f"would admit {room} more {what}"
            yield warning(about, f"{passes}, and {waiting} wait for it").named("stuck")
        elif room == 0:
            yield note(about, f"is full; {_jobs(waiting)} waiting for it")


def gate_findings(
    health: RunHealth, queues: Iterable[QueueView], now_unix_ms: int
) -> Iterator[Finding]:
    """Yield the gates that are stuck, have stalled, or no longer check their condition."""
    for name, why in health.gates:
        yield warning(f"gate {name}", f"{why}; see coord gate show {name}").named("stuck")
    for gate, state in health.open:
        if state.by_hand and gate.rearm != "never":
            since = span_text(now_unix_ms - state.since_unix_ms)
            text = f"was opened by hand {since} ago, and lets every job pass until it is shut"
            found = warning(f"gate {gate.name}", f"{text}; see coord gate show {gate.name}")
            yield found.named("held_open", state.openings)
    views = {each.name: each for each in queues}
    for shut in health.shut:
        gate, view = shut.gate, views.get(shut.gate.queue)
        if view is None or any(isinstance(it, Time | Waited) for it in leaves(gate.condition)):
            continue
        held_ms = min(waited_ms(view, now_unix_ms), now_unix_ms - shut.state.since_unix_ms)
        if held_ms > STALLED_MS and not shut.state.has_failed:
            text = f"has held jobs back for {span_text(held_ms)}; see coord gate show {gate.name}"
            yield warning(f"gate {gate.name}", text).named("stalled", shut.state.openings)
