"""Checks a run that has come to rest: all that has not ended waits for a true reason.

For each job, the checker finds by itself what keeps it from running. `explain_job` must name one of
these reasons, and none that is false. Gates and stages are checked likewise, and the doctor must
name the queues of the jobs in line.
"""

from collections.abc import Iterator
from itertools import pairwise

from coord.protocol.model import EventKind
from coord.workers.flows.records import UNDOING
from coord.workers.gates.conditions import Evaluation
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.headers import LENT_KEY
from coord.workers.jobs.fields.names import DEBOUNCE_LIMITS
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State
from coord.workers.pipelines.job_explanation import JobExplanation, explain_job
from coord.workers.pipelines.run import RUN_ENDED, STAGE_ENDED, Run, StageState
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Overlap, Schedule, decode
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.application import FAR_MS
from simulation.jobs.combinations.conditions import Moment, jobs_of, runs
from simulation.jobs.combinations.gate_checks import (
    GATE,
    awaits_stages,
    holding_back,
    last_opening,
    next_batch,
    spec_of,
    unreleased,
)
from simulation.jobs.combinations.history import IN_LINE, PLACES, JobTrace, run_ms
from simulation.jobs.combinations.job_checks import serves
from simulation.jobs.combinations.limit_checks import ahead_of
from simulation.jobs.combinations.plan import SIGNAL
from simulation.jobs.combinations.record import EnqueueMethod, Record
from simulation.jobs.doctor_rules import check_doctor
from simulation.jobs.schedule_programs import LoopTimer

_Reason = tuple[str, str]
"""What a job waits for, as in `Reason.what`, and the name of that limit or gate."""
_NO_WORKER = "no live worker"


class Rest:
    """The state of a run at rest, with the workers that live."""

    def __init__(self, record: Record, live: list[str]) -> None:
        self._record = record
        self._history = record.history
        self._revision = record.revision
        self._now_ms = record.schedule.now_ms
        self._living = live
        self._store = PipelineStore(record.cluster.client(), PLACES, LoopTimer())

    async def check(self) -> list[str]:
        """Return what each waiting job and stage waits for, to be counted.

        Raises:
            Violation: something waits without a reason, or its explanation is wrong.
        """
        counted = []
        for trace in self._history.traces.values():
            if trace.last.is_open:
                explanation = await explain_job(self._store, trace.id)
                counted += [
                    f"jobs that wait for: {what}" for what in self._check_job(trace, explanation)
                ]
            elif trace.id in self._record.waiting and not self._awaited(trace).last.is_open:
                raise Violation(f"a program still waits for {trace.id}, which has ended")
        for gate in self._record.plan.gates:
            self._check_gate(gate.name)
        for pipeline_id, run in runs(self._history, self._revision).items():
            if run.state not in RUN_ENDED:
                counted += await self._check_pipeline(pipeline_id, run)
        traces = self._history.traces.values()
        stuck = {trace.id.queue for trace in traces if trace.last.state in IN_LINE}
        await check_doctor(self._store.job_space.client, PLACES, LoopTimer(), stuck)
        return [*counted, f"doctors that name {'a standstill' if stuck else 'none'}"]

    # --- jobs -----------------------------------------------------------------------------------

    def _awaited(self, trace: JobTrace) -> JobTrace:
        """Return the job whose outcome a wait for `trace` gives: itself, or its replacement."""
        seen = {trace.id}
        while (ending := trace.last.ending) and ending.moved_to:
            trace = self._history.traces[JobId.parse(ending.moved_to)]
            if trace.id in seen:
                raise Violation(f"the redirects of {trace.id} form a cycle")
            seen.add(trace.id)
        return trace

    def _check_job(self, trace: JobTrace, explanation: JobExplanation) -> list[str]:
        true_reasons = list(self._reasons(trace))
        text = "\n".join(explanation.lines())
        if not true_reasons:
            raise Violation(f"{trace.id} waits without a reason; it is explained as:\n{text}")
        explained_reasons = [
            (reason.what, reason.name if reason.what in ("limit", "gate") else "")
            for reason in explanation.reasons
            if reason.what != "worker" or _NO_WORKER in reason.words
            if reason.what != "limit" or "has room" not in reason.words
        ]
        false_reasons = [
            reason
            for reason in explained_reasons
            if reason not in true_reasons and not self._is_full(reason)
        ]
        if false_reasons or not set(explained_reasons) & set(true_reasons):
            raise Violation(f"{trace.id} waits for {true_reasons}, but is explained as:\n{text}")
        return list(dict.fromkeys(what for what, _ in true_reasons))

    def _reasons(self, trace: JobTrace) -> Iterator[_Reason]:
        """Yield each valid reason for which a job is not running; none if it should not wait."""
        stay = trace.last
        if stay.state is State.LATER and self._is_in_doubt(trace):
            yield "fix", ""
            yield from self._closures(trace)
            return
        if stay.state is State.RUNNING:
            return
        if self._is_spawn_behind_cancel(trace):
            yield "spawn", ""
            return
        if self._is_to_be_cancelled(trace) and not self._awaits_cancelled_child(trace):
            return
        if stay.state is State.LATER and not self._sleeps(trace):
            return
        if not stay.was_claimed and 0 < run_ms(stay.job.expires_unix_ms) < self._now_ms:
            return
        if stay.state is State.LATER:
            yield "time", ""
        yield from self._closures(trace)
        if not self._has_worker(trace):
            yield "worker", ""
        if ahead_of(self._record, trace, self._revision) or self._follows_debounced(trace):
            yield "order", ""
        if stay.state is State.PARKED:
            yield from (("limit", name) for name in stay.job.limits if self._is_taken(name, trace))

    def _closures(self, trace: JobTrace) -> Iterator[_Reason]:
        """Yield the gates and the pause that close the queue of a job."""
        for why in holding_back(self._history, trace.id.queue, trace.last, self._revision):
            yield ("gate", why.removeprefix(GATE)) if why.startswith(GATE) else ("pause", "")

    def _follows_debounced(self, trace: JobTrace) -> bool:
        """Tell whether another durable function with a job's debounce key is under way."""
        # A scheduled job has the limit of its debounce key, but not the key itself.
        limits = {limit for limit in trace.last.job.limits if limit.startswith(DEBOUNCE_LIMITS)}
        others = (other.last for other in self._history.traces.values() if other is not trace)
        return any(
            stay.is_open and stay.job.is_durable and not limits.isdisjoint(stay.job.limits)
            for stay in others
        )

    def _is_spawn_behind_cancel(self, trace: JobTrace) -> bool:
        """Tell whether a job is a pending spawn, and the holder of its key is being cancelled."""
        unique = trace.last.job.unique
        if not (unique and self._put_at(PLACES.spawns_of(unique) + trace.id.encode())):
            return False
        return any(
            self._put_at(PLACES.cancel(other.id)) or self._put_at(FlowKeys(PLACES, other.id).undo)
            for other in self._history.traces.values()
            if other.last.job.unique == unique
            and self._put_at(PLACES.unique(unique) + other.id.encode())
        )

    def _is_to_be_cancelled(self, trace: JobTrace) -> bool:
        """Tell whether a job sleeps although a cancel was acknowledged."""
        replayed = trace.replayed(self._revision)
        return trace.last.state is State.LATER and any(
            cancel.job == trace.id
            and cancel.answer is State.RUNNING
            and cancel.asked_revision > replayed
            for cancel in self._record.cancels
        )

    def _is_in_doubt(self, trace: JobTrace) -> bool:
        """Tell whether a durable function is suspended, and had a run that was cut short."""
        moves = pairwise(stay.state for stay in trace.stays)
        was_cut_short = any(before is State.RUNNING and after in IN_LINE for before, after in moves)
        keys = FlowKeys(PLACES, trace.id)
        if not (was_cut_short and self._put_at(keys.suspension)):
            return False
        # Only an undo survives a cancel.
        return self._is_undoing(trace) or not self._is_to_be_cancelled(trace)

    def _is_undoing(self, trace: JobTrace) -> bool:
        return self._put_at(FlowKeys(PLACES, trace.id).prefix + (RECORDS + UNDOING).encode()) > 0

    def _put_at(self, key: bytes) -> int:
        """Return the revision of the last write of a key; 0 if it does not exist."""
        log = reversed(self._record.cluster.log.values())
        last = next((event for events in log for event in events if event.kv.key == key), None)
        return last.kv.mod_revision if last and last.kind is EventKind.PUT else 0

    def _sleeps(self, trace: JobTrace) -> bool:
        """Tell whether a job rightly waits in `later`: for a delay, schedule, child or signal."""
        job = trace.last.job
        if job.due_unix_ms != UNIX_MS_MAX:
            is_delayed = self._record.requests[trace.last.label].delay_ms == FAR_MS
            return is_delayed or self._awaits_resumed_schedule(trace) or self._awaits_key(trace)
        if self._awaits_cancelled_child(trace):
            return True
        starts = (start for start in self._record.starts if start.job == trace.id)
        awaits = list(filter(self._record.is_valid, starts))[-1].awaits
        if awaits is None:
            return False
        if awaits:
            return all(self._awaited(self._history.traces[child]).last.is_open for child in awaits)
        keys = self._history.keys(PLACES.signals + f"{trace.id}/{SIGNAL}/".encode())
        return all(self._history.value(key, self._revision) is None for key in keys)

    def _awaits_resumed_schedule(self, trace: JobTrace) -> bool:
        """Tell whether a job is a retry that its paused schedule holds instead of cancelling it."""
        job = trace.last.job
        run = run_of(job)
        if run is None or run.cause not in ("due", "buffered") or job.has_parent:
            return False
        key = SchedulePlaces(PLACES).spec(run.schedule)
        schedule = decode(self._history.value(key, self._revision) or b"", Schedule)
        return (
            schedule is not None
            and schedule.paused
            and (job.is_durable or schedule.overlap in (Overlap.QUEUE_ALL, Overlap.MERGE))
            and bool(job.history or job.failed_step)
            and run_ms(job.due_unix_ms) > self._now_ms
        )

    def _awaits_key(self, trace: JobTrace) -> bool:
        """Tell whether another unfinished job has the key that a job needs to start."""
        requests = self._record.requests
        request = requests[trace.last.label]
        takes_key_late = request.way in (EnqueueMethod.SCHEDULE, EnqueueMethod.STAGE)
        has_lent_key = LENT_KEY in trace.last.job.headers
        if not ((takes_key_late or has_lent_key) and request.declared_key):
            return False
        for other in self._history.traces.values():
            holder = requests[other.last.label]
            # The durable function of a schedule or a stage keeps its key once it has started.
            key = holder.declared_key if other.last.job._declared_key else holder.unique_key
            if other is not trace and other.last.is_open and key == request.declared_key:
                return not self._is_deadlock(other, trace, request.order_key)
        return False

    def _is_deadlock(self, holder: JobTrace, waiter: JobTrace, order_key: str) -> bool:
        """Tell whether the holder of a key waits for `waiter`, or for the order key that it has."""
        starts = [start for start in self._record.starts if start.job == holder.id]
        awaits = (starts[-1].awaits or ()) if starts else ()
        children = [self._history.traces[job_id] for job_id in awaits]
        if any(self._awaited(child) is waiter for child in children):
            return True
        stays = (trace.last for trace in (holder, *children))
        requests = (self._record.requests[stay.label] for stay in stays if stay.is_open)
        return bool(order_key) and any(request.order_key == order_key for request in requests)

    def _awaits_cancelled_child(self, trace: JobTrace) -> bool:
        """Tell whether the undos of a durable function wait for those of a child."""
        if not self._is_undoing(trace):
            return False
        stays = (other_trace.last for other_trace in self._history.traces.values())
        return any(
            stay.is_open and stay.label.startswith(f"{trace.last.label}>child") for stay in stays
        )

    def _has_worker(self, trace: JobTrace) -> bool:
        record = self._record
        name = trace.last.job.name
        able = (worker for worker in self._living if name in record.lives[worker].functions)
        return any(serves(record, worker, trace.id.queue) for worker in able)

    def _is_full(self, reason: _Reason) -> bool:
        """Tell whether a reason names a limit whose slots or tokens are all given out."""
        what, limit = reason
        holders = len(self._history.admitted(limit, self._revision)) if what == "limit" else 0
        if ruled := self._history.rule(limit, self._revision):
            rule = ruled[0]
            return 0 < rule.concurrency <= holders or (rule.rate > 0 and rule.burst_max <= holders)
        return limit.startswith(DEBOUNCE_LIMITS) and holders > 0

    def _is_taken(self, limit: str, trace: JobTrace) -> bool:
        """Tell whether a limit is full of jobs that wait for a worker as this one would."""
        holders = [holder for holder, _ in self._history.admitted(limit, self._revision)]
        return self._is_full(("limit", limit)) and all(
            holder.id.queue == trace.id.queue and not self._has_worker(holder) for holder in holders
        )

    # --- gates and stages -----------------------------------------------------------------------

    def _check_gate(self, name: str) -> None:
        gate_and_state = self._history.gate(name, self._revision)
        if gate_and_state is None:
            return
        gate, state = gate_and_state
        if state.is_open_to_all == (
            GATE + name in self._history.closed_by(gate.queue, self._revision)
        ):
            raise Violation(f"gate {name} is {state.word}, and its queue is not")
        if state.is_open and (state.by_hand or gate.rearm == "never"):
            return
        batch = next_batch(self._record, gate, self._revision)
        is_holding = state.is_open and gate.rearm == "unmet"  # what has opened it still counts
        counted = 0 if is_holding or gate.rearm == "never" else last_opening(self._history, name)
        moment = Moment(
            self._history, self._revision, self._now_ms, gate=name, batch=batch, counted=counted
        )
        holds = moment.holds(gate.condition)
        if gate.rearm == "empty":
            is_needed = bool(unreleased(self._record, gate, self._revision))
            is_ready = bool(self._history.jobs(self._revision, State.READY, queue=gate.queue))
            holds = is_needed or is_ready if state.is_open_to_all else holds and is_needed
            if state.is_open and state.batch_revision:
                if holds:
                    raise Violation(f"gate {name} does not release its next batch: {gate}")
                holds = bool(unreleased(self._record, gate, self._revision, members=True))
        if holds != state.is_open:
            raise Violation(f"gate {name} stays {state.word} without a reason: {gate}")

    async def _check_pipeline(self, pipeline_id: str, run: Run) -> list[str]:
        explanation = await self._store.explain(pipeline_id)
        counted = []
        spec = spec_of(self._history, pipeline_id)
        has_jobs = {
            stage.name: any(
                stay.is_open
                for stay in jobs_of(self._history, pipeline_id, stage.name, self._revision)
            )
            for stage in spec.stages
        }
        for stage in spec.stages:
            state = run.stages[stage.name].state
            explained = explanation.stage(stage.name)
            mark = PLACES.openings(run.schedule) + f"mark/{stage.name}".encode()
            counted_at = self._put_at(mark) if run.schedule else 0
            moment = Moment(
                self._history,
                self._revision,
                self._now_ms,
                pipeline=pipeline_id,
                counted=counted_at,
            )
            # `what` is what the stage waits for. None means that it has no reason to wait, or that
            # the explanation is wrong.
            if has_jobs[stage.name] != bool(explained.open):
                what = None
            elif has_jobs[stage.name]:
                what = "their jobs"
            elif state in STAGE_ENDED:
                continue
            elif state is not StageState.WAITING:
                what = None
            elif explanation.replaced_by:
                what = "a person, after a replacement" if self._is_replaced(run) else None
            elif awaits_stages(stage, run) or (stage.gate and not moment.holds(stage.gate)):
                what = "earlier stages" if awaits_stages(stage, run) else "their gate"
                what = what if _is_unmet(explained.waits_for) else None
            else:  # what follows a stop waits until the stopped jobs have ended
                what = "stopped jobs" if run.cause and any(has_jobs.values()) else None
            if what is None:
                text = "\n".join(explanation.lines())
                raise Violation(f"stage {stage.name} waits without a reason:\n{text}")
            counted.append(f"stages that wait for: {what}")
        if not counted:
            raise Violation(f"pipeline {pipeline_id} does not end, although all its stages have")
        return counted

    def _is_replaced(self, run: Run) -> bool:
        """Tell whether a later pipeline of the schedule has started for the same time."""
        own = run.info
        others = (other.info for other in runs(self._history, self._revision).values())
        return own is not None and any(
            other and other.due_unix_ms == own.due_unix_ms and other.number > own.number
            for other in others
        )


def _is_unmet(evaluation: Evaluation | None) -> bool:
    return evaluation is not None and bool(evaluation.missing())
