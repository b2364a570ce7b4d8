"""Runs one seed: a user and workers under faults, until all has come to rest; then the checks."""

import asyncio
import contextlib
import logging
import sys
import time
import traceback
from collections.abc import Callable, MutableMapping
from typing import Any, NoReturn
from unittest import mock

import structlog

from coord.protocol.model import Event
from coord.workers.limits import chore
from coord.workers.schedules.schedule import Overlap
from coord.workers.worker.committing import committer
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.cluster.campaign import Outcome
from simulation.cluster.schedule import Schedule, Trace
from simulation.cluster.violation import Violation
from simulation.jobs.checks import JobLog
from simulation.jobs.combinations.coverage import count_pairs
from simulation.jobs.combinations.deployments import check_deployments
from simulation.jobs.combinations.fleet import Fleet
from simulation.jobs.combinations.gate_checks import check_gates
from simulation.jobs.combinations.history import PLACES, History
from simulation.jobs.combinations.job_checks import check_jobs
from simulation.jobs.combinations.limit_checks import check_limits
from simulation.jobs.combinations.links import TimedCluster
from simulation.jobs.combinations.liveness import Rest
from simulation.jobs.combinations.plan import FAULT_MS_MAX, FAULTS_END_MS, draw_plan
from simulation.jobs.combinations.programs import User
from simulation.jobs.combinations.record import Record
from simulation.jobs.combinations.run_requests import SCHEDULE
from simulation.jobs.combinations.schedule_checks import ScheduleLog
from simulation.jobs.flow_rules import FlowRules
from simulation.jobs.pipelines import read_pipelines
from simulation.jobs.schedule_rules import check_books
from simulation.recipes.hold_checks import Observations

_QUIET_MS = 1_000  # without a change; then all may be at rest
_PATIENCE_MS = 10_000  # without a change; then what waits without a reason is stuck
_RUN_MS_MAX = 180_000
_REVISIONS_MAX = 10_000  # a livelock would take minutes to reach the time limit


def run_seed(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`.

    Returns:
        The result; a violation or any error of the product is a failure, not an exception.
    """
    started = time.monotonic()
    run = _Run(seed, show)
    failure = ""
    before = structlog.get_config()
    structlog.configure(
        processors=[run.note_log],
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
        logger_factory=structlog.ReturnLoggerFactory(),
    )
    try:
        with contextlib.ExitStack() as patches:
            if seed % 2:  # a run has too few jobs to reach the usual thresholds of bulk steps often
                patches.enter_context(mock.patch.object(committer, "ROWS_MIN", 1))
                patches.enter_context(mock.patch.object(chore, "BULK_JOBS_MIN", 1))
            run.play()
    except Violation as violation:
        failure = f"Violation: {violation}"
    except Exception, asyncio.CancelledError:  # noqa: BLE001 - it has ended a process: a finding
        failure = traceback.format_exc()
    finally:
        structlog.configure(**before)
    record = run.record
    digest = record.schedule.trace.digest()
    return Outcome(seed, failure, dict(record.counts), digest, time.monotonic() - started)


class _Run:
    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        self._schedule = schedule = Schedule(seed, Trace(show))
        self._history = History()
        self._errors: list[str] = []
        cluster = TimedCluster(schedule, self._note_revision)
        self.record = Record(draw_plan(seed), schedule, cluster, self._history)

    def play(self) -> None:
        """Run and check everything.

        Raises:
            Violation: a promise does not hold.
        """
        with contextlib.ExitStack() as closing:
            user = User(self.record)
            closing.callback(user.process.kill)
            fleet = closing.enter_context(contextlib.closing(Fleet(self.record)))
            stuck = self._come_to_rest(user, fleet)
            self._check_safety()  # first, because a broken promise often leaves jobs stuck
            if stuck is not None:
                raise stuck
        self.record.counts.update(count_pairs(self.record))

    def note_log(self, _: object, level: str, entry: MutableMapping[str, Any]) -> NoReturn:
        """Put a warning of the product into the trace; no fault of a run explains an error."""
        self._schedule.note(f"{level}: {entry['event']} {entry.get('error', '')}")
        if entry.get("exc_info") and (error := sys.exception()) is not None:
            self._errors.append(f"{entry['event']}: {''.join(traceback.format_exception(error))}")
        raise structlog.DropEvent

    def _note_revision(self, events: tuple[Event, ...]) -> None:
        revision = events[0].kv.mod_revision
        note = self._schedule.note
        for trace in self._history.feed(events, self._schedule.now_ms):
            stay = trace.last
            state = stay.state.value if stay.state else "deleted"
            note(f"{revision}: {trace.id} ({stay.label}) is {state} {stay.worker}")
        for event in events:
            note(f"{revision}:     {event.kind.name.lower()} {event.kv.key.decode()}")

    def _come_to_rest(self, user: User, fleet: Fleet) -> Violation | None:
        """Run until all that waits has a reason; return what is wrong if that never happens."""
        schedule = self._schedule
        self._run_until(FAULTS_END_MS + FAULT_MS_MAX)
        while schedule.now_ms < _RUN_MS_MAX and not self._errors:
            if self.record.revision > _REVISIONS_MAX:
                break
            self._run_until(schedule.now_ms + _QUIET_MS / 2)
            quiet_ms = schedule.now_ms - self._history.changed_ms
            if quiet_ms < _QUIET_MS:
                continue
            try:
                self._check_rest(user, fleet)
            except Violation as stuck:
                if quiet_ms >= _PATIENCE_MS:
                    return stuck
            else:
                return None
        return Violation(self._errors[0] if self._errors else "the jobs never come to rest")

    def _run_until(self, until_ms: float) -> None:
        while self._schedule.step(until_ms):
            pass

    def _check_rest(self, user: User, fleet: Fleet) -> None:
        if not user.is_done or fleet.lingering:
            raise Violation(f"the user, or workers that were stopped, go on: {fleet.lingering}")
        ScheduleLog(self.record, SCHEDULE).read().check_rest()

        async def check() -> None:
            self.record.counts.update(await Rest(self.record, fleet.living).check())

        # With a schedule of its own, so that nothing else moves meanwhile.
        still = Schedule(0)
        still.now_ms = self._schedule.now_ms
        LoopProcess("checker", still).start(check())
        while still.step(self._schedule.now_ms + 1):
            pass

    def _check_safety(self) -> None:
        record = self.record
        log = self.record.cluster.log
        observations = Observations(log, record.cluster.seen_ms, {}, record.journal)
        for check in (check_jobs, check_limits, check_gates, check_deployments):
            check(record)
        jobs = JobLog(observations, PLACES)
        flows = FlowRules(PLACES)
        jobs.read()
        jobs.check_observations()
        for events in log.values():
            flows.feed(events)
        began = {(start.job, start.worker): start.began_revision for start in record.starts}
        read_pipelines(
            observations, PLACES, may_overlap=record.plan.overlap is Overlap.ALLOW, began=began
        )
        ScheduleLog(record, SCHEDULE).read()
        check_books(log, PLACES.space)
        record.counts.update(+jobs.counts)  # without the counters of other simulations
