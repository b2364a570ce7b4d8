"""Reads the backlogs of jobs that are ready or parked, or held back by gates.

A line is the jobs of one queue with the same state and priority, and its head is its first job. The
head represents the whole line, unless its wait is declared (see `declared_waits`). Further reads
are needed only if the head is overdue, or has returned after a delay.

Behind an overdue head, each function is also checked against its own successes, because a large
batch of other jobs can hide that the function is starved.

That check reads the newest 1,000 overdue jobs of a queue and priority, in the 20 oldest backlogs.
"""

import math
import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import nsmallest
from itertools import pairwise

from attrs import evolve, frozen

from coord.client import ops
from coord.doctor.finding import Remedy, Subject, fix, see
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.workers.doctor.backlog import (
    HOUR_MS,
    PATIENCE_MS,
    WEEKEND_MS,
    Backlog,
    is_progressing,
    start_worker_advice,
    waiting_since,
    waiting_text,
)
from coord.workers.doctor.declared_waits import DeclaredWaits, line_of, pause_ms, read_pauses
from coord.workers.doctor.held_slots import find_slot_holders, with_slot_holder
from coord.workers.doctor.run_health import RunHealth
from coord.workers.doctor.successes import Successes
from coord.workers.errors import UnknownGate
from coord.workers.gates.conditions import QueueSize, Time, Waited, leaves, timeout_ms
from coord.workers.gates.explanation import GateExplanation
from coord.workers.gates.gate import GateState
from coord.workers.gates.released import Release
from coord.workers.gates.store import GateStore
from coord.workers.job_reasons import (
    FIRST_JOB_DEAD,
    GATE,
    LIMIT_FULL,
    Reason,
    reasons_of,
)
from coord.workers.jobs.calls.order import order_limit
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import DAY_MS, Job, JobId, decode_job, enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.queues import PAUSE, QueueView, read_heads
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitView
from coord.workers.older.codes import code_of_old_text
from coord.workers.overview.unrunnable import UnrunnableGroup
from coord.workers.overview.values import Overview
from coord.workers.worker_registry import CurrentJob, unrunnable_text

EXPLAINED_MAX = 20  # only the oldest backlogs are explained, because each takes several reads
BISECTIONS = 24
FRONT_JOBS = 30  # per read of a line; this many fit into a reply, however large they are
SCANNED_JOBS = 1_000  # of each overdue line, to find the functions that wait in it


@frozen
class _Head:
    """The first job of a line, and the backlog that begins with it."""

    status: JobStatus
    job: Job
    backlog: Backlog
    interval_ms: int = 0  # between two starts under its limits


async def read_waiting_backlogs(
    job_space: JobSpace,
    overview: Overview,
    served_by: Mapping[str, Sequence[str]],
    runs: RunHealth,
    limits: Sequence[LimitView],
    successes: Successes,
) -> list[Backlog]:
    """Return the overdue backlogs of queues, gates and starved functions.

    The backlog of a queue or gate is determined by its oldest job.
    """
    pauses = await read_pauses(job_space, limits)
    reader = _BacklogReader(
        job_space=job_space,
        overview=overview,
        served_by=served_by,
        runs=runs,
        limits=limits,
        pauses=pauses,
        successes=successes,
    )
    heads = [(view, State.READY, kv) for view in overview.queues for kv in view.heads]
    views = {
        job_space.places.queue(view.name).parked: view
        for view in overview.queues
        if view.counts[State.PARKED]
    }
    counts = {place: view.counts[State.PARKED] for place, view in views.items()}
    for place, kvs in (await read_heads(job_space, counts)).items():
        heads += [(views[place], State.PARKED, kv) for kv in kvs]
    # A head that has returned after a delay may have waited less than the jobs behind it.
    returned_heads = []
    candidates = []
    for view, state, kv in heads:
        job = decode_job(kv.value) or Job("")
        if _has_returned(job, overview.unix_ms):
            returned_heads.append((view, state, kv))
        else:
            candidates.append((view, state, kv, job))
    longest_waiting = await _read_longest_waiting(job_space, [kv for _, _, kv in returned_heads])
    for (view, state, _), kv in zip(returned_heads, longest_waiting, strict=True):
        candidates.append((view, state, kv, decode_job(kv.value) or Job("")))
    # In a closed queue, the pause or gate explains the wait, so declared waits do not matter.
    parked = [
        (kv, job) for view, state, kv, job in candidates if state is State.PARKED and not view.shut
    ]
    substitutes = await DeclaredWaits(job_space, pauses, overview.unix_ms).find_replacements(parked)
    for view, state, kv, job in candidates:
        if kv.key not in substitutes:
            reader.add(view, state, kv, job)
        elif substitute := substitutes[kv.key]:
            reader.add(view, state, substitute, decode_job(substitute.value) or Job(""))
    return await reader.read_backlogs()


def _has_returned(job: Job, now_unix_ms: int) -> bool:
    """Tell whether an old job has returned to its line after a snooze, a retry or a delay."""
    return job.created_unix_ms < min(waiting_since(job), now_unix_ms - PATIENCE_MS + 1)


async def _read_longest_waiting(job_space: JobSpace, heads: Sequence[KeyValue]) -> list[KeyValue]:
    """Return the job that has waited longest among the first `FRONT_JOBS` of each line."""
    reads = [ops.get(line_of(head), prefix=True, limit=FRONT_JOBS) for head in heads]
    return [
        min((head, *front.kvs), key=lambda kv: _decode_arrival(kv)[1] or math.inf)
        for head, front in zip(heads, await read_each(job_space.client, reads), strict=True)
    ]


class _BacklogReader:
    """Collects the first jobs of lines with `add`, and turns them into backlogs."""

    def __init__(
        self,
        job_space: JobSpace,
        overview: Overview,
        served_by: Mapping[str, Sequence[str]],
        runs: RunHealth,
        limits: Iterable[LimitView],
        pauses: Mapping[str, int],
        successes: Successes,
    ) -> None:
        self._job_space = job_space
        self._overview = overview
        self._served_by = served_by
        self._now_unix_ms = overview.unix_ms
        self._successes = successes
        self._rules = {limit.name: limit.rule for limit in limits}
        self._pauses = pauses
        self._closed_gates = {closed.gate.name: closed for closed in runs.shut}
        self._gates = defaultdict(list)
        for gate, state in (*runs.open, *((closed.gate, closed.state) for closed in runs.shut)):
            self._gates[gate.queue].append((gate, state))
        self._unrunnable = defaultdict[str, dict[str, UnrunnableGroup]](dict)
        for group in overview.unrun:
            self._unrunnable[group.about].setdefault(group.name, group)
        self._running = defaultdict(list)
        for job in (*worker.jobs for worker in overview.workers):
            self._running[job.id.partition(":")[0]].append(job)
        self._heads = list[_Head]()
        self._oldest_by_gate: dict[str, tuple[int, KeyValue]] = {}
        self._explained_backlogs = list[Backlog]()

    def add(self, view: QueueView, state: State, kv: KeyValue, job: Job) -> None:
        """Note the first job of a line, if it is overdue."""
        queue = view.name
        waiting_unix_ms = waiting_since(job)
        since = waiting_unix_ms or self._now_unix_ms
        is_never_served = not self._served_by[queue] and self._was_never_served(view, job)
        # A job without a timestamp is reported immediately if no worker can claim it.
        is_stuck_without_time = not waiting_unix_ms and (view.shut or not self._served_by[queue])
        if self._now_unix_ms - since < PATIENCE_MS and not (
            is_never_served or is_stuck_without_time
        ):
            return
        count = view.counts[State.READY] + view.counts[State.PARKED]
        job_id = JobId(queue, kv.key.rpartition(b"/")[2].decode(errors="replace"))
        what = waiting_text(count)
        remedy = see(f"job show {job_id}")
        backlog = Backlog(
            Subject("queue", queue),
            "waiting",
            what,
            since,
            count=count,
            remedy=remedy,
            scope="backlog",
        )
        # A queue that is closed by anything other than a gate needs no further explanation.
        if pauses := sorted(why for why in view.shut if not why.startswith(GATE)):
            remedy = fix(f"queue resume {queue}") if PAUSE.decode() in pauses else ()
            why = f"it is closed by {', '.join(pauses)}"
            pause_summary = view.shut[pauses[0]]
            patience_ms = 0 if is_stuck_without_time else HOUR_MS
            backlog = evolve(
                backlog, patience_ms=patience_ms, why=why, remedy=remedy, detail=pause_summary
            )
            self._explained_backlogs.append(evolve(backlog, is_held=True, scope="paused"))
            return
        # For a gate that lets this job pass, count the wait from the gate's last change. For a gate
        # that blocks it, remember the oldest blocked job.
        blockers = set(view.shut)
        for gate, gate_state in self._gates.get(queue, ()):
            if GATE + gate.name not in blockers or Release.of(gate, gate_state).covers(kv, job):
                blockers.discard(GATE + gate.name)
                backlog = evolve(
                    backlog, since_unix_ms=max(backlog.since_unix_ms, gate_state.since_unix_ms)
                )
            elif (
                _needs_next_opening(job_id, gate_state)
                and since <= self._oldest_by_gate.get(gate.name, (since,))[0]
            ):
                self._oldest_by_gate[gate.name] = since, kv
        if not blockers:
            self._add_unblocked(
                JobStatus(job_id, state, kv, job), job, backlog, is_new=is_never_served
            )

    def _add_unblocked(
        self, status: JobStatus, job: Job, backlog: Backlog, *, is_new: bool
    ) -> None:
        """Record a job that no pause or gate blocks, if it is overdue or unrunnable.

        `is_new` means that no worker has ever served its queue, which is reported immediately.
        """
        queue = status.id.queue
        interval_ms = 0
        if status.state is State.PARKED:
            backlog = evolve(backlog, awaits=("steward",))
        if not self._served_by[queue]:
            why = f"no live worker runs this queue{', and none has so far' * is_new}"
            backlog = evolve(backlog, why=why, remedy=start_worker_advice(queue), scope="unserved")
            if is_new or not waiting_since(job):
                backlog = evolve(backlog, patience_ms=0)
        elif status.state is State.PARKED and backlog.about in self._unrunnable:
            self._explained_backlogs.append(evolve(backlog, problem="unrunnable"))
            return
        elif status.state is State.PARKED:
            rules = (rule for name in job.limits if (rule := self._rules.get(name)) and rule.rate)
            intervals = (
                rate_rule.period_ms // (1 if rate_rule.cost else rate_rule.rate)
                for rate_rule in rules
            )
            interval_ms = max([pause_ms(job, self._pauses), *intervals])
            # The job before it in its order key may wait for a retry.
            patience_ms = HOUR_MS if order_limit(job) else PATIENCE_MS
            backlog = evolve(backlog, patience_ms=patience_ms + interval_ms)
        if backlog.is_overdue(self._now_unix_ms):
            self._heads.append(_Head(status, job, backlog, interval_ms))

    def _was_never_served(self, view: QueueView, job: Job) -> bool:
        """Tell whether there are live workers, but no sign that any has served a queue."""
        workers = self._overview.workers
        has_run = view.counts[State.DONE] or view.counts[State.DEAD] or view.counts[State.RUNNING]
        is_known = has_run or job.was_started or job.name in self._successes.last
        return (
            bool(workers) and not is_known and not any(worker.runs(view.name) for worker in workers)
        )

    async def read_backlogs(self) -> list[Backlog]:
        """Return the backlogs of the added jobs, with reasons for the oldest stalled ones."""
        now = self._now_unix_ms
        await self._successes.read(max(map(self._window_ms, self._heads), default=0))
        stalled: dict[str, _Head] = {}
        # Where nothing runs or has succeeded, there is nothing to measure.
        busy_queues = self._running.keys() | self._successes.queues
        idle_heads = [head for head in self._heads if head.status.id.queue not in busy_queues]
        busy_heads = [head for head in self._heads if head.status.id.queue in busy_queues]
        for head in sorted(
            idle_heads + await with_each(busy_heads, self._measure_rates), key=_since_unix_ms
        ):
            if head.backlog.is_stalled(now):
                stalled.setdefault(head.backlog.about, head)
        # Look up why the oldest of the stalled jobs are waiting.
        unexplained = (head for head in stalled.values() if not head.backlog.why)
        oldest = nsmallest(EXPLAINED_MAX, unexplained, key=_since_unix_ms)
        for head in await with_each(oldest, self._explain):
            stalled[head.backlog.about] = head
        explained = sorted(self._explained_backlogs, key=lambda backlog: -backlog.since_unix_ms)
        backlogs = {about: head.backlog for about, head in stalled.items()}
        backlogs |= {backlog.about: backlog for backlog in explained if backlog.is_overdue(now)}
        # Add the backlogs of gates, and of functions that get no turn in a busy queue.
        gate_backlogs = await with_each([*self._oldest_by_gate], self._read_gate_backlog)
        reported = {(head.status.id.queue, head.job.name) for head in stalled.values()}
        starved = await self._find_starved(
            [head for head in busy_heads if not head.backlog.why], reported
        )
        parts = (*self._split_unrunnable(backlog) for backlog in backlogs.values())
        return [*parts, *starved, *filter(None, gate_backlogs)]

    def _split_unrunnable(self, backlog: Backlog) -> list[Backlog]:
        """Return a backlog for each function that no worker can run; any other one unchanged."""
        if backlog.problem != "unrunnable":
            return [backlog]
        groups = self._unrunnable[backlog.about]
        return [
            evolve(
                backlog,
                # Only the wait of the queue's oldest job is known.
                what=waiting_text(group.jobs) if len(groups) == 1 else backlog.what,
                why=unrunnable_text(name, group.why),
                scope=f"{name}/waiting",
            )
            for name, group in groups.items()
        ]

    async def _find_starved(
        self, lines: Sequence[_Head], reported: set[tuple[str, str]]
    ) -> list[Backlog]:
        """Return the backlogs of functions that get no turn, although their queue is busy."""
        views = {view.name: view for view in self._overview.queues}
        lines = nsmallest(EXPLAINED_MAX, lines, key=_since_unix_ms)
        for line, jobs in zip(
            lines, await with_each(lines, self._read_oldest_by_function), strict=True
        ):
            for kv, job in jobs:
                self.add(views[line.status.id.queue], line.status.state, kv, job)
        queues = {line.status.id.queue for line in lines}
        heads = [head for head in self._heads if head.status.id.queue in queues]
        await self._successes.read(max(map(self._window_ms, heads), default=0))
        starved: dict[tuple[str, str], Backlog] = {}
        for head in sorted(heads, key=_since_unix_ms):
            queue = head.status.id.queue
            name = head.job.name
            is_running = any(job.name == name for job in self._running.get(queue, ()))
            backlog = evolve(
                head.backlog,
                what=f"jobs of {name} have waited without any success",
                since_unix_ms=max(_since_unix_ms(head), self._successes.last_unix_ms(queue, name)),
                patience_ms=max(head.backlog.patience_ms, self._successes.usual_wait_ms(name)),
                why="other jobs run instead, so it may need a higher priority or its own queue",
                scope=f"{name}/waiting",
                is_held=True,
            )
            if blocked := self._blame_slot_holders(head, backlog):
                if any(queue == reported_queue for reported_queue, _ in reported):
                    continue  # the backlog of the queue names the same cause
                backlog = blocked
            if backlog.is_overdue(self._now_unix_ms) and not is_running:
                starved.setdefault((queue, name), backlog)
        return [backlog for function, backlog in starved.items() if function not in reported]

    async def _read_oldest_by_function(self, head: _Head) -> list[tuple[KeyValue, Job]]:
        """Return each function's first job among the last SCANNED_JOBS overdue jobs of a line."""
        end = await self._find_first_key_since(head.status.kv, self._now_unix_ms - PATIENCE_MS + 1)
        oldest: dict[str, tuple[KeyValue, Job]] = {}
        for _ in range(0, SCANNED_JOBS, FRONT_JOBS):
            page = await self._job_space.client.get(
                line_of(head.status.kv),
                range_end=end,
                limit=FRONT_JOBS,
                sort_order=SortOrder.DESCEND,
            )
            for kv in page.kvs:
                # A job with an order key may wait for its predecessor; see `declared_waits`.
                if (job := decode_job(kv.value)) and not order_limit(job):
                    oldest[job.name] = kv, job
            if not page.more:
                break
            end = page.kvs[-1].key
        return list(oldest.values())

    def _window_ms(self, head: _Head) -> int:
        """Return how far back successes count for the completion rate of a line."""
        return min(DAY_MS, max(self._successes.usual_ms(head.job.name), 4 * head.interval_ms))

    async def _measure_rates(self, head: _Head) -> _Head:
        """Return `head` with the completion and arrival rates of its line.

        If nothing was completed but an older job is still running, the wait counts from now.
        """
        backlog = head.backlog
        queue = head.status.id.queue
        now = self._now_unix_ms
        is_behind_running = self._is_behind_running_job(head)
        window_ms = self._window_ms(head)
        within_ms = window_ms if is_behind_running else backlog.patience_ms
        completion_rate = self._successes.rate(
            queue, "", window_ms, within_ms, backlog.since_unix_ms
        )
        if completion_rate:
            arrival_rate = await self._measure_arrival_rate(
                head.status.kv, now - backlog.since_unix_ms
            )
            backlog = evolve(backlog, done=completion_rate, added=arrival_rate)
        elif is_behind_running:
            backlog = evolve(backlog, since_unix_ms=now, patience_ms=PATIENCE_MS)
        return evolve(head, backlog=backlog)

    async def _measure_arrival_rate(self, head: KeyValue, age_ms: int) -> float:
        """Return the jobs added to a line per millisecond, in the second half of `age_ms`.

        During the first day, only the quieter half of that period counts, so that a single large
        batch is not mistaken for a trend.
        """
        now = self._now_unix_ms
        quarter_ms = max(1, age_ms // 4)
        half_count = await self._count_arrivals(head, now - 2 * quarter_ms)
        if not half_count or age_ms >= DAY_MS:
            return half_count / (2 * quarter_ms)
        quarter_count = await self._count_arrivals(head, now - quarter_ms)
        return max(0, min(quarter_count, half_count - quarter_count)) / quarter_ms

    def _is_behind_running_job(self, head: _Head) -> bool:
        """Tell whether an older job of the queue is running. That job has its own backlog."""
        head_revision = enqueued_revision(head.status.id.item.encode())
        return any(
            (job.attempt == 1 or is_progressing(job, self._now_unix_ms))
            and job.started_unix_ms
            and not self._describe_result_wait(job)
            for job in self._running.get(head.status.id.queue, ())
            if enqueued_revision(job.id.partition(":")[2].encode()) <= head_revision
        )

    def _describe_result_wait(self, job: CurrentJob) -> str:
        """Return a job's progress message if it waits for another job's result; else ""."""
        report = self._overview.progress.get(job.id)
        message = report.message if report else ""
        code = job.progress_code or code_of_old_text(message)
        return message if code == cause_codes.WAITING_FOR_JOB else ""

    async def _read_last_arrival(self, head: KeyValue) -> tuple[int, int]:
        """Return the revision and the time at which the last job of a line was enqueued."""
        read = self._job_space.client.get(
            line_of(head), prefix=True, limit=1, sort_order=SortOrder.DESCEND
        )
        return _decode_arrival(only(await read))

    async def _count_arrivals(self, head: KeyValue, since_unix_ms: int) -> int:
        """Count the jobs of a line that were enqueued since a time."""
        start = await self._find_first_key_since(head, since_unix_ms)
        end = ops.prefix_end(line_of(head))
        if start == end:
            return 0
        return (await self._job_space.client.get(start, range_end=end, count_only=True)).count

    async def _find_first_key_since(self, head: KeyValue, since_unix_ms: int) -> bytes:
        """Return where the jobs enqueued since a time begin in a line; keys sort by revision."""
        get = self._job_space.client.get
        line = line_of(head)
        low = _decode_arrival(head)[0]
        high, newest_unix_ms = await self._read_last_arrival(head)
        end = ops.prefix_end(line)
        if newest_unix_ms < since_unix_ms:
            return end
        for _ in range(min(BISECTIONS, (high - low).bit_length())):
            middle = (low + high) // 2
            reply = await get(line + b"%016x" % middle, range_end=end, limit=1)
            is_earlier = _decode_arrival(only(reply))[1] < since_unix_ms
            low, high = (middle + 1, high) if is_earlier else (low, middle)
        return line + b"%016x" % high

    async def _explain(self, head: _Head) -> _Head:
        """Return `head` with the reasons why its job waits, and with advice."""
        job_space = self._job_space
        queue = head.status.id.queue
        reasons = [reason async for reason in reasons_of(job_space, head.status)]
        blockers = [reason for reason in reasons if reason.what in ("order", "limit", "worker")]
        why = "; ".join(reason.words for reason in blockers)
        waits = [
            f"{job.id} {wait_text}"
            for worker in self._overview.workers
            if worker.name in self._served_by[queue]
            for job in worker.jobs
            if (wait_text := self._describe_result_wait(job))
        ]
        if waits:
            why += f"; slots held by jobs that wait for others' results: {len(waits)}"
        remedy = next(_suggest_remedies(blockers, head.status, self._rules), head.backlog.remedy)
        backlog = evolve(head.backlog, why=why, remedy=remedy, detail="\n".join(waits))
        if any(reason.what != "worker" for reason in blockers):
            safe_why = "blocked by a limit or an order key"
            backlog = evolve(backlog, safe_why=safe_why, safe_remedy=head.backlog.remedy)
        elif not waits:
            backlog = self._blame_slot_holders(head, backlog) or backlog
        return evolve(head, backlog=backlog)

    def _blame_slot_holders(self, head: _Head, backlog: Backlog) -> Backlog | None:
        """Return `backlog` with the long-running jobs that leave no slot for it, if any do."""
        names = self._served_by[head.status.id.queue]
        workers = [worker for worker in self._overview.workers if worker.name in names]
        holders = find_slot_holders(workers, self._now_unix_ms)
        return with_slot_holder(backlog, holders, self._now_unix_ms) if holders else None

    async def _read_gate_backlog(self, name: str) -> Backlog | None:
        """Return the backlog of a gate whose jobs have waited too long.

        Return None if the gate has failed, is not overdue, or its queue is filling fast enough. The
        allowed wait is at least a day more than the longest of the gate's last three cycles.
        """
        job_space = self._job_space
        gates = GateStore(job_space)
        try:
            explanation = self._closed_gates.get(name) or await gates.explain(name)
        except UnknownGate:  # deleted meanwhile
            return None
        (since, head) = self._oldest_by_gate[name]
        gate = explanation.gate
        state = explanation.state
        now = self._now_unix_ms
        since = max(since, state.since_unix_ms)
        backlog = Backlog(
            Subject("gate", name), "stalled", "has blocked jobs", since,
            _gate_patience_ms(explanation, since),
            remedy=fix(f"gate open {name}"), extent=(state.openings,), is_held=True,
            awaits=("steward",),
        )  # fmt: skip
        if state.has_failed or not backlog.is_overdue(now):
            return None
        parts = zip(leaves(gate.condition), explanation.verdict.leaves(), strict=True)
        unmet = [(leaf, evaluation) for leaf, evaluation in parts if not evaluation.holds]
        backlog = evolve(
            backlog,
            why=f"it waits for {' and '.join(evaluation.condition for _, evaluation in unmet)}",
        )
        if signals := explanation.signals:
            backlog = evolve(backlog, remedy=fix(f"gate signal {name} {signals[0]}"))
        size_condition = next(
            (evaluation for leaf, evaluation in unmet if isinstance(leaf, QueueSize)), None
        )
        if size_condition and now - (await self._read_last_arrival(head))[1] < WEEKEND_MS:
            missing = size_condition.target - size_condition.value
            fill_rate = size_condition.value / (now - since)
            if not evolve(backlog, count=missing, done=fill_rate).is_stalled(now):
                return None
        history = await gates.history(name)
        events = pairwise(event for event in history if event.what in ("set", "opened"))
        cycles = [end.unix_ms - start.unix_ms for start, end in events if end.what == "opened"][-3:]
        return evolve(
            backlog, patience_ms=max(backlog.patience_ms, max(cycles, default=0) + DAY_MS)
        )


def _needs_next_opening(head: JobId, state: GateState) -> bool:
    """Tell whether to report a gate that blocks the first job of a line.

    A job that arrives during a batch is reported once the gate has closed. An older job that was
    replayed can block members with the same order key, so that the gate never closes.
    """
    return not state.is_open or enqueued_revision(head.item.encode()) <= state.batch_revision


def _gate_patience_ms(explanation: GateExplanation, since_unix_ms: int) -> int:
    """Return how long a gate may block: its timeout, or a day beyond its time conditions."""
    if explanation.gate.timeout:
        return timeout_ms(explanation.gate.timeout) + PATIENCE_MS
    conditions = leaves(explanation.gate.condition)
    waits = [leaf.for_ms for leaf in conditions if isinstance(leaf, Waited)]
    waits += [leaf.at_unix_ms - since_unix_ms for leaf in conditions if isinstance(leaf, Time)]
    return DAY_MS + max([0, *waits])


def _suggest_remedies(
    reasons: Iterable[Reason], status: JobStatus, rules: Mapping[str, Limit | None]
) -> Iterator[Remedy]:
    """Yield advice with a command for each reason that an operator can act on."""
    for reason in reasons:
        if reason.what == "order":
            is_dead = reason.code == FIRST_JOB_DEAD
            yield fix(f"job retry {reason.name}") if is_dead else see(f"job show {reason.name}")
        elif reason.code == LIMIT_FULL:
            rule = rules.get(reason.name)
            if rule and rule.fair:
                yield start_worker_advice(status.id.queue)
            if rule and (rule.concurrency or rule.rate):
                yield fix(f"limit set {shlex.quote(reason.name)}{_format_limit_options(rule)}")
        elif reason.what == "worker" and status.state is State.READY:
            yield start_worker_advice(status.id.queue)


def _format_limit_options(rule: Limit) -> str:
    """Return the options of `coord limit set` for a rule, with N for the values to raise."""
    options = " --concurrency N" if rule.concurrency else ""
    options += " --fair" if rule.fair else ""
    options += f" --rate N --per {rule.period_ms / 1000:.12g}" if rule.rate else ""
    options += f" --burst {rule.burst}" if rule.burst else ""
    return options + (f" --cost {shlex.quote(rule.cost)}" if rule.cost else "")


def _since_unix_ms(head: _Head) -> int:
    return head.backlog.since_unix_ms


def _decode_arrival(kv: KeyValue | None) -> tuple[int, int]:
    """Return a job's enqueue revision and since when it has waited; zeros if unreadable."""
    if kv is None or (job := decode_job(kv.value)) is None:
        return 0, 0
    return enqueued_revision(kv.key.rpartition(b"/")[2]), waiting_since(job)
