"""Checks the runs of schedules: overlap, backfills, deadlines, and the outcomes in the history.

What has come of a run is taken from its job or pipeline, not from the keys that the product keeps.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from attrs import frozen

from coord.protocol.model import Event, EventKind
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import JobId
from coord.workers.jobs.run_info import RunOutcome, run_of
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import (
    Backfill,
    Cause,
    Deadline,
    Overlap,
    Schedule,
    ScheduleState,
    decode,
)
from coord.workers.schedules.scheduler.stored_form import decode_backfill
from coord.workers.timetable.intervals import decode_fired
from coord.workers.timetable.times import dues
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.conditions import PIPELINES
from simulation.jobs.combinations.conditions import runs as pipelines_at
from simulation.jobs.combinations.features import JobFeature
from simulation.jobs.combinations.history import PLACES, JobTrace, run_ms
from simulation.jobs.combinations.record import Record

_KEYS = SchedulePlaces(PLACES)


@frozen
class _Run:
    """A run; `is_exclusive` if it keeps others from starting.

    It stands for the scheduled times from `first_due_unix_ms` to `due_unix_ms`.
    """

    number: int
    id: str
    first_due_unix_ms: int
    due_unix_ms: int
    is_backfill: bool
    is_exclusive: bool
    revision: int


class ScheduleLog:
    """The runs of one schedule; its methods raise Violation."""

    def __init__(self, record: Record, name: str) -> None:
        self._record = record
        self._name = name
        self._revision = 0
        self._schedule: Schedule | None = None
        self._settled_unix_ms = 0
        self._runs: list[_Run] = []
        self._outcomes: dict[bytes, bytes] = {}
        self._backfill: Backfill | None = None
        self._backfill_revision = 0
        self._to_fill: list[int] = []  # the scheduled times that the backfill has yet to start
        self._to_continue: set[str] = set()  # the earlier runs that the backfill will resume
        self._deadlines: dict[bytes, Deadline] = {}
        self._withdrawn: set[bytes] = set()  # deadlines whose kind an edit has removed
        self._late: list[_Run] = []
        self._cut_short: dict[str, int] = {}
        """The revision at which a run has succeeded although it was asked to stop."""
        self._resumed: dict[str, int] = {}
        """The latest revision at which each pipeline was retried after it had ended."""
        self._without_turn: set[str] = set()
        """Replaced pipelines that gave up their turn while they had no unfinished job."""

    def read(self) -> ScheduleLog:
        """Check each revision of the log."""
        for revision, events in self._record.cluster.log.items():
            self._revision = revision
            self._feed(events)
        for run in self._runs:
            self._check_history(run)
        return self

    def check_rest(self) -> None:
        """Check that no deadline is left, and that a backfill waits for a reason."""
        if self._deadlines:
            raise Violation(f"deadlines were not checked: {list(self._deadlines.values())}")
        if self._backfill is not None and not self._backfill.paused and not self._blocking():
            raise Violation(f"a backfill stands still: {self._backfill}")

    def acting(self) -> Iterator[tuple[JobId, JobFeature]]:
        """Yield the jobs of backfills, and those of runs that have caused a missed deadline."""
        filled = [run for run in self._runs if run.is_backfill]
        for runs, feature in ((filled, JobFeature.BACKFILLS), (self._late, JobFeature.DEADLINES)):
            yield from ((trace.id, feature) for run in runs for trace in self._jobs(run))

    def _feed(self, events: Sequence[Event]) -> None:
        name = self._name
        changed = {e.kv.key: e.kv.value if e.kind is EventKind.PUT else b"" for e in events}
        # If a backfill continues a pipeline, `_add_run` checks its bound instead of the overlap.
        is_fired = any(key.startswith(_KEYS.fired_runs(name)) for key in changed)
        for event in events:
            key = event.kv.key
            if key.startswith(_KEYS.fired_runs(name)) and event.is_create:
                self._add_run(event)
            elif key.startswith(PLACES.run_outcomes(name)):
                self._outcomes[key] = changed[key]
            elif key.startswith(_KEYS.deadlines) and key.endswith(f"/{name}".encode()):
                self._change_deadline(key, changed[key], _KEYS.missed_deadline(name) in changed)
            elif key.startswith(PLACES.schedule_unique(name)):
                self._note_turn(key.rpartition(b"/")[2].decode(), event.kind is EventKind.PUT)
            elif key.startswith(PipelinePlaces(PLACES).ended) and not changed[key]:
                pipeline_id = key.rpartition(b"/")[2].decode()
                self._resumed[pipeline_id] = self._revision
                if not is_fired:
                    self._check_retry(pipeline_id)
        self._note_cancels(changed)
        is_edit = _KEYS.spec(name) in changed
        if is_edit:
            self._schedule = decode(changed[_KEYS.spec(name)], Schedule)
            kept = self._schedule.deadlines if self._schedule else {}
            self._withdrawn |= {
                key for key, deadline in self._deadlines.items() if deadline.kind not in kept
            }
        if state := decode(changed.get(_KEYS.state(name), b""), ScheduleState):
            if not is_edit:
                self._check_has_deadlines(state.settled_unix_ms)
            self._settled_unix_ms = state.settled_unix_ms
        if _KEYS.backfill(name) in changed:
            self._change_backfill(decode_backfill(changed[_KEYS.backfill(name)]))

    # --- runs -----------------------------------------------------------------------------------

    def _add_run(self, event: Event) -> None:
        fired = decode_fired(_KEYS.fired_runs(self._name), event.kv)
        if fired is None or self._schedule is None:
            raise Violation(f"{event.kv.key!r} is no firing of a schedule")
        due = fired.firing.due_unix_ms
        is_backfill = fired.firing.cause is Cause.BACKFILL
        max_running = 0 if self._schedule.overlap is Overlap.ALLOW else 1
        if is_backfill:
            self._skip_retried(due)
            if self._backfill is None or self._backfill.paused or self._to_fill[:1] != [due]:
                raise Violation(f"{fired} is not next of {self._to_fill} in {self._backfill}")
            del self._to_fill[0]
            max_running = self._backfill.max_running
        blocking = self._blocking()
        others = [
            run for run in blocking if run.id != fired.job_id and not self._has_given_way(run)
        ]
        if max_running and len(others) >= max_running:
            raise Violation(f"{fired} overlaps {others}")
        own = (run for run in blocking if run.id == fired.job_id)
        keeps_turn = any(self._state(run, self._revision - 1) == "running" for run in own)
        is_exclusive = max_running > 0 or keeps_turn
        first_due = fired.firing.merged_from_unix_ms or due
        self._runs.append(
            _Run(
                fired.number,
                fired.job_id,
                first_due,
                due,
                is_backfill,
                is_exclusive,
                self._revision,
            )
        )

    def _has_given_way(self, run: _Run) -> bool:
        """Tell whether a pipeline was replaced and has no unfinished job. It then only waits."""
        is_replaced = any(
            later.due_unix_ms == run.due_unix_ms
            and later.number > run.number
            and later.id != run.id
            for later in self._runs
        )
        stays = (trace.at(self._revision) for trace in self._jobs(run))
        return is_replaced and not any(stay and stay.is_open for stay in stays)

    def _note_turn(self, run_id: str, has_turn: bool) -> None:
        if has_turn:
            self._without_turn.discard(run_id)
        elif any(run.id == run_id and self._has_given_way(run) for run in self._blocking()):
            self._without_turn.add(run_id)

    def _check_retry(self, pipeline: str) -> None:
        traces = self._record.history.traces.values()
        if any(trace.replayed(self._revision) == self._revision for trace in traces):
            return  # the retry of a single job is exempt from the overlap policy
        # A replaced pipeline that has given up its turn may still run its cleanup stages.
        blocking = [run for run in self._blocking() if run.id not in self._without_turn]
        if len(blocking) > 1 and any(run.id == pipeline for run in blocking):
            raise Violation(f"the retry of {pipeline} overlaps: {blocking}")

    def _blocking(self) -> list[_Run]:
        """Return the unfinished runs that count for the overlap policy."""
        latest = {run.id: run for run in self._runs}  # it stands for those that it continues
        return [run for run in latest.values() if self._is_blocking(run)]

    def _is_blocking(self, run: _Run) -> bool:
        if self._state(run, self._revision) != "running":
            return False
        history = self._record.history
        if isinstance(run.id, JobId):  # a replayed job does not block its schedule
            return run.is_exclusive and not history.traces[run.id].replayed(self._revision)
        if self._resumed.get(run.id, 0) > run.revision:
            return not pipelines_at(history, self._revision)[run.id].may_overlap
        return run.is_exclusive  # retrying an unfinished pipeline does not change this

    def _note_cancels(self, changed: dict[bytes, bytes]) -> None:
        for run in self._runs:
            keys = [
                PIPELINES.cancel(run.id),
                PIPELINES.soft_cancel(run.id),
                PLACES.cancels + run.id.encode(),
            ]
            if any(key in changed for key in keys) and self._state(run, self._revision) == "done":
                self._cut_short[run.id] = self._revision

    def _state(self, run: _Run, revision: int) -> str:
        """Return "running" or how a run had ended at a revision; "" before its start."""
        if self._cut_short.get(run.id, revision + 1) <= revision:
            return "cancelled"
        if not isinstance(run.id, JobId):
            pipeline = pipelines_at(self._record.history, revision).get(run.id)
            return "" if pipeline is None else pipeline.outcome.state
        stay = self._record.history.traces[run.id].at(revision)
        if stay is None or stay.is_open:
            return "" if stay is None else "running"
        return "failed" if stay.state is None or stay.state is State.DEAD else stay.state.value

    def _state_with_spawn(self, run: _Run, revision: int) -> str:
        """Like `_state`, but a run is done only if the job that its job has spawned is done too."""
        state = self._state(run, revision)
        if state != "done" or not isinstance(run.id, JobId):
            return state
        record = self._record
        labels = {start.spawned for start in record.starts if start.job == run.id}
        for trace in record.history.accepted:
            # A debounced spawn can replace the arguments of an older job.
            label = next((stay.label for stay in trace.stays if stay.label in labels), "")
            stay = trace.at(revision)
            if not label or record.requests[label].delay_ms or stay is None:
                continue
            if stay.is_open:
                return "sending"
            if stay.state is State.CANCELLED and stay.ending:
                if stay.job.is_durable:  # it has undone its work, and cannot be continued
                    continue
                if not stay.ending.started_unix_ms:
                    is_stopped = stay.ending.cause_code == cause_codes.RUN_STOPPED
                    return "stopped" if is_stopped else state
            if stay.state is not State.DONE:
                return "partly_failed"
        return state

    def _jobs(self, run: _Run) -> list[JobTrace]:
        groups = group_of(run.id, "")
        traces = self._record.history.accepted
        return [
            trace
            for trace in traces
            if trace.id == run.id or trace.first.job.group.startswith(groups)
        ]

    def _check_history(self, run: _Run) -> None:
        value = self._outcomes.get(PLACES.run_outcome(self._name, run.number), b"")
        outcome = decode(value, RunOutcome) or RunOutcome("running")
        # A run that a later one has continued keeps the outcome that it had until then.
        later = (
            other_run.revision
            for other_run in self._runs
            if other_run.id == run.id and other_run.number > run.number
        )
        revision = next(later, self._revision + 1) - 1
        if outcome.state != (state := self._state_with_spawn(run, revision)):
            raise Violation(f"{run} is {state}, and its history says {outcome}")
        # A repair continues a pipeline under a new number; its earlier jobs keep the old one.
        own = {
            (other_run.number, other_run.due_unix_ms)
            for other_run in self._runs
            if other_run.id == run.id
        }
        for trace in self._jobs(run):
            for info in (run_of(stay.job) for stay in trace.stays):
                if info is None or (info.number, info.due_unix_ms) not in own:
                    raise Violation(f"{trace.id} belongs to {run}, and is told {info!r}")

    def _skip_retried(self, until_due: int | None = None) -> None:
        """Let a backfill skip the scheduled times whose runs were retried since its start."""
        retried = {run.due_unix_ms for run in self._runs if self._was_retried(run)} - {until_due}
        while self._to_fill and self._to_fill[0] in retried:
            del self._to_fill[0]

    def _was_retried(self, run: _Run) -> bool:
        if isinstance(run.id, JobId):
            trace = self._record.history.traces[run.id]
            return trace.replayed(self._revision) > self._backfill_revision
        return run.id in self._to_continue and any(
            self._state(run, revision) in ("running", "done")
            for revision in range(self._backfill_revision, self._revision)
        )

    def _change_backfill(self, new: Backfill | None) -> None:
        old = self._backfill
        self._backfill = new
        if new is None:
            self._skip_retried()
        if old is None and new is not None:
            assert new.rule is not None
            self._backfill_revision = self._revision
            self._to_fill = list(new.only or dues(new.rule, new.after_unix_ms, new.until_unix_ms))
            repairs = (interval for interval in new.intervals if not interval.stage)
            self._to_continue = {repair.continues for repair in repairs}
        # A cancel pauses it first.
        elif new is None and self._to_fill and self._schedule and old and not old.paused:
            raise Violation(f"{old} has ended without {self._to_fill}")

    # --- deadlines ------------------------------------------------------------------------------

    def _check_has_deadlines(self, settled_unix_ms: int) -> None:
        if self._schedule is None:
            return
        kinds = defaultdict(set)
        for deadline in self._deadlines.values():
            kinds[deadline.due_unix_ms].add(deadline.kind)
        for due in dues(self._schedule.rule, self._settled_unix_ms, settled_unix_ms):
            if kinds[due] != set(self._schedule.deadlines):
                raise Violation(f"the due time {due} has the deadlines {kinds[due]}")

    def _change_deadline(self, key: bytes, value: bytes, is_reported: bool) -> None:
        """Record a new deadline, or check that a deleted one was reported exactly if missed."""
        if new := decode(value, Deadline):
            self._deadlines[key] = new
            return
        deadline = self._deadlines.pop(key)
        seen_ms = self._record.cluster.seen_ms
        at_ms = run_ms(deadline.at_unix_ms)
        if seen_ms[self._revision] < at_ms - 1:
            raise Violation(f"{deadline} was checked early")
        before = max(revision for revision, ms in seen_ms.items() if ms < at_ms - 1)
        own = [
            run
            for run in self._runs
            if run.first_due_unix_ms <= deadline.due_unix_ms <= run.due_unix_ms
        ]
        if is_reported:
            state = self._state_with_spawn if deadline.kind == "finish_by" else self._state
            done = [run for run in own if state(run, before) == "done"]
            if any(deadline.kind == "finish_by" or self._may_meet(run, deadline) for run in done):
                raise Violation(f"{deadline} was met by one of {own}, and is reported")
            self._late += own or self._blocking()
        elif key not in self._withdrawn and not any(self._may_meet(run, deadline) for run in own):
            raise Violation(f"{deadline} was missed by {own}, and is not reported")

    def _may_meet(self, run: _Run, deadline: Deadline) -> bool:
        if deadline.kind == "finish_by":
            return self._state_with_spawn(run, self._revision) == "done"
        claims = (*trace.entries(State.RUNNING) for trace in self._jobs(run))
        return any(stay.revision <= self._revision for stay in claims)
