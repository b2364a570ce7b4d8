"""Stops attempts at their time limits, on cancellation, and when the worker stops.

An attempt is first asked to end, then interrupted, and finally killed with its child. Each step is
recorded in the attempt's `AttemptStop`. The pool then reports the outcome to its owner.

If the worker must kill a job in the shared child, it first lets the other jobs in that child
finish. New jobs go to a new process. In the meantime, a coroutine is cancelled, but a thread
continues and keeps its slot. After ten minutes, or if the event loop is blocked, the worker kills
the child anyway. The other jobs then run again without losing an attempt.

- In a `child`, the soft limit is an alarm signal. Code in a long system call or C function notices
  it late; the hard limit does not wait.
- Processes that a job forks, as `multiprocessing` does, handle signals as usual. A forked process
  that returns from the job's function exits there.
"""

import asyncio
from collections.abc import Callable, Container, Iterator, Sequence
from functools import partial

from coord.process.event_log import EventLog
from coord.workers.child_protocol import (
    Cancel,
    Interrupt,
    ProgressReport,
    Recall,
    Stopping,
)
from coord.workers.worker.children.child_process import ChildProcess, find_child
from coord.workers.worker.children.leftover_watch import LeftoverWatch
from coord.workers.worker.held_call import HeldCall, jobs_of
from coord.workers.worker.held_job import WORKER_STOPPED, HeldJob, Phase
from coord.workers.worker.settings import CLEANUP_S, PoolSettings

RETIRE_S_MAX = 600.0  # how long a job that is to be killed waits for its neighbours
STOPPED = "the worker stopped"

log = EventLog("workers")


class AttemptStopper:
    """Stops the attempts in the children of one pool.

    Attributes:
        cleanup_s: how long an interrupted job may clean up before it is killed.
        leftovers: the attempts that are waiting for work that they have started.
    """

    def __init__(
        self,
        children: Sequence[ChildProcess],
        settings: PoolSettings,
        replace: Callable[[ChildProcess], None],
        show: Callable[[HeldJob, ProgressReport], None],
        prepare_kill: Callable[[ChildProcess], bool],
    ) -> None:
        """Prepare; `children` is the pool's own list, and `replace` retires one of them."""
        self.cleanup_s = CLEANUP_S
        self.leftovers = LeftoverWatch(children, settings, self.kill_for, show, prepare_kill)
        self._children = children
        self._grace_s = settings.cancel_grace_ms / 1000
        self._replace = replace
        self._children_in_doubt: list[ChildProcess] = []

    # --- time limits ---

    def start_clock(self, held: HeldJob, now_unix_ms: int) -> None:
        """Record that an attempt starts, and enforce its hard and total limits from now on."""
        held.start(now_unix_ms)
        limit_ms = held.job.hard_limit_ms
        if limit_ms:
            cause = f"hard limit of {limit_ms} ms exceeded"
            self._call_later_if_running(
                limit_ms / 1000, held, partial(self._kill_hung, held, cause)
            )
        if held.job.total_limit_ms:
            remaining_ms = held.job.overdue_unix_ms(held.started_unix_ms) - held.started_unix_ms
            self._call_later_if_running(
                remaining_ms / 1000, held, lambda child: self._end_overdue(child, held)
            )

    def start_member_clock(self, call: HeldCall, held: HeldJob) -> None:
        """Record that a job starts with its batch call, and enforce its total limit."""
        held.start(call.started_unix_ms)
        if held.job.total_limit_ms:
            remaining_ms = held.job.overdue_unix_ms(held.started_unix_ms) - held.started_unix_ms
            self._call_later_if_running(
                remaining_ms / 1000, call, partial(self._end_overdue_member, call, held)
            )

    def _end_overdue_member(self, call: HeldCall, held: HeldJob, child: ChildProcess) -> None:
        """Interrupt a batch member at its total limit, and the call if no member is left."""
        held.stop.is_overdue = True
        child.send([Interrupt(held.run, is_overdue=True)])
        if call.call_off(held):
            self._end_overdue(child, call)

    def _end_overdue(self, child: ChildProcess, held: HeldJob) -> None:
        """Interrupt a job at its total limit, and kill it after the grace period."""
        held.stop.is_overdue = True
        if not held.stop.is_interrupted:  # else it is cleaning up already
            child.send([Interrupt(held.run, is_overdue=True)])
        self._kill_after_grace(held, "the job did not stop, and was killed")

    def progress_timeouts(self) -> Iterator[tuple[HeldJob, int]]:
        """Yield the running jobs and calls that must report progress, with their timeouts in ms."""
        for child in self._children:
            for held in child.assigned.values():
                timeout_ms = child.application.progress_timeouts_ms.get(held.job.name)
                if timeout_ms and held.phase is Phase.STARTED and not held.stop.is_decided:
                    yield held, timeout_ms

    def stop_stalled(self, held: HeldJob, cause: str) -> None:
        """Log where a job hangs, interrupt it and then kill it. Its attempt fails with `cause`."""
        child = find_child(self._children, held)
        if child is None:
            return

        def stop() -> None:
            log.warning("a job hangs", job=held.id, cause=cause, exception=held.stop.stack)
            held.stop.stall_cause = cause
            self._interrupt_then_kill(held, cause, child)

        child.capture_stack(held, stop)

    # --- cancellation and interruption ---

    def cancel(self, held: HeldJob, reason: str) -> None:
        """Ask a child to cancel a job; after the grace time, interrupt the job and then kill it.

        Then `owner.on_outcomes` is called; if the job had not started, `owner.on_returned`. A call
        of a batch function is treated like this only once none of its jobs is wanted any more.
        """
        child = find_child(self._children, held)
        if child is None:
            return
        if (call := child.call_of(held.run)) is not None:
            child.send([Cancel(held.run, reason)])
            if call.call_off(held):
                self.cancel(call, reason)
            return
        # If the job has not started, the first message takes it back and the second has no effect.
        recall = [] if child.concurrent else [Recall()]
        child.send([*recall, Cancel(held.run, reason)])
        cause = f"cancelled: {reason}"
        if child.concurrent:  # the request interrupts a coroutine, and nothing interrupts a thread
            self._kill_after_grace(held, cause)
        else:
            self._call_later_if_running(
                self._grace_s, held, partial(self._interrupt_then_kill, held, cause)
            )

    def give_up(self, held: HeldJob, cause: str) -> None:
        """Kill a job that has its child to itself immediately; otherwise `cancel` it."""
        child = find_child(self._children, held)
        if child is not None and list(child.assigned.values()) == [held]:
            self._kill_for(child, held, cause)
        else:
            self.cancel(held, cause)

    def _interrupt_then_kill(self, held: HeldJob, cause: str, child: ChildProcess) -> None:
        if not held.stop.is_cleaning_up:
            child.send([Interrupt(held.run)])
        if not child.concurrent:  # an exception at an arbitrary line can leave broken state
            self._replace(child)
        self._call_later_if_running(self.cleanup_s, held, partial(self._kill_hung, held, cause))

    def announce_stop(self) -> None:
        """Tell running jobs that the worker stops, and take back those that have not started."""
        self.leftovers.needs_successor = False
        for child in self._children:
            if child.assigned:
                child.send([Recall(), Stopping()])

    def interrupt(self, spared: Container[HeldJob] = ()) -> None:
        """Interrupt jobs that still run after `announce_stop`; `owner.on_outcomes` is called."""
        for child in self._children:
            for held in child.assigned.values():
                if held not in spared:
                    self._interrupt(child, held, WORKER_STOPPED)

    def vacate(self, child: ChildProcess, reason: str) -> None:
        """Interrupt the jobs of a retired shared child after the grace time, and then kill them."""

        def interrupt(held: HeldJob, child: ChildProcess) -> None:
            self._interrupt(child, held, reason)
            self._kill_after_grace(held, "the job did not stop, and was killed")

        for held in child.assigned.values():
            self._call_later_if_running(self._grace_s, held, partial(interrupt, held))

    def terminate_others(self, spared: Container[HeldJob]) -> None:
        """After `interrupt`, end the busy children that run none of the spared jobs."""
        for child in list(self._children):
            if child.assigned and not any(held in spared for held in child.assigned.values()):
                child.terminate(STOPPED)

    def interrupt_matching(self, is_wanted: Callable[[HeldJob], bool], reason: str) -> int:
        """Interrupt the jobs that `is_wanted` selects, and return their number.

        They are marked for `kill_interrupted`. All jobs that have not started are recalled.
        """
        count = 0
        self._children_in_doubt = []
        for child in self._children:
            if child.assigned and not child.concurrent:
                child.send([Recall()])
            for held in child.assigned.values():
                held.stop.is_lease_in_doubt = any(map(is_wanted, jobs_of(held)))
                if held.stop.is_lease_in_doubt:
                    self._interrupt(child, held, reason)
                    if child not in self._children_in_doubt:
                        self._children_in_doubt.append(child)
                    count += len(jobs_of(held))
        return count

    def kill_interrupted(self) -> None:
        """Immediately kill the jobs that survived `interrupt_matching`, and their programs."""
        while self._children_in_doubt:
            child = self._children_in_doubt.pop(0)
            started_jobs = (held for held in child.assigned.values() if held.phase is Phase.STARTED)
            stops = [held.stop for held in started_jobs if held.stop.is_lease_in_doubt]
            for stop in stops:
                stop.kill_cause = stop.kill_cause or "the job did not stop, and was killed"
            is_exiting = child.retiring and not child.assigned
            if child.is_spoiled or is_exiting or stops:
                self._kill_child(child, type(child).kill)

    def _interrupt(self, child: ChildProcess, held: HeldJob, reason: str) -> None:
        if not held.stop.is_cleaning_up:
            for job in (held, *jobs_of(held)):
                job.stop.interrupt(reason)
            child.send([Interrupt(held.run)])

    # --- killing ---

    def kill_for(self, held: HeldJob, cause: str) -> None:
        """Kill the child that runs a job; `owner.on_outcomes` is called, others are returned."""
        if (child := find_child(self._children, held)) is not None:
            self._kill_for(child, held, cause)

    def _kill_after_grace(self, held: HeldJob, cause: str) -> None:
        self._call_later_if_running(self._grace_s, held, partial(self._kill_hung, held, cause))

    def _kill_hung(self, held: HeldJob, cause: str, child: ChildProcess) -> None:
        """Log where a job hangs and kill its child, unless its leftover work defers that."""

        def kill() -> None:
            if held.stop.stack:
                log.warning("a job hangs", job=held.id, cause=cause, exception=held.stop.stack)
            self._kill_for(child, held, cause)

        if self.leftovers.waits_for_server(held):
            return
        if self.leftovers.defer_kill(held, cause):
            self._call_later_if_running(RETIRE_S_MAX, held, self._kill_child)
        elif child.concurrent or child.head is held:
            child.capture_stack(held, kill)

    def _kill_for(self, child: ChildProcess, held: HeldJob, cause: str) -> None:
        """Kill a child because of one job; other jobs in a shared child may finish first."""
        if not child.concurrent and child.head is not held:
            return  # it has not been started
        if not held.stop.kill_cause:
            held.stop.kill_cause = cause
            self._call_later_if_running(RETIRE_S_MAX, held, self._kill_child)
        if not self._kill_if_due(child):
            log.warning(
                "a job will be killed when the other jobs in its process end",
                job=held.id,
                cause=cause,
            )
            child.send([Cancel(held.run, cause)])  # which most coroutines heed
            self._replace(child)

    def kill_due(self) -> None:
        """Carry out the kills that no longer have to wait for other jobs; call this often."""
        for child in [child for child in self._children if child.retiring]:
            self._kill_if_due(child)

    def _kill_if_due(self, child: ChildProcess) -> bool:
        """Kill a child for its marked jobs unless others still progress; return whether it did."""
        jobs_to_kill = [held for held in child.assigned.values() if held.stop.kill_cause]
        has_neighbours = child.concurrent and len(child.assigned) > len(jobs_to_kill)
        is_due = bool(jobs_to_kill) and (not has_neighbours or _is_stuck(child, jobs_to_kill))
        if is_due:
            self._kill_child(child)
        return is_due

    def _kill_child(
        self, child: ChildProcess, end: Callable[[ChildProcess, str], None] | None = None
    ) -> None:
        """Record in each job why its child dies, then call `end` (by default `terminate`)."""
        if child.killed_for and end is None:
            return
        culprit = next((held for held in child.assigned.values() if held.stop.kill_cause), None)
        cause = culprit.stop.kill_cause if culprit else "a job has left programs running"
        # All jobs keep their claims until the child and its programs have ended.
        for held in child.assigned.values():
            if held.stop.is_decided:
                held.stop.kill_cause = held.stop.kill_cause or cause
                held.stop.killed_for = ""
            else:
                held.stop.killed_for = culprit.id if culprit else "the programs of another job"
        end_child = end or type(child).terminate
        end_child(child, cause)

    def _call_later_if_running(
        self, delay_s: float, held: HeldJob, callback: Callable[[ChildProcess], None]
    ) -> None:
        """Call `callback` with the job's child after `delay_s`, if the same attempt still runs."""
        run = held.run

        def if_still_running() -> None:
            if (child := find_child(self._children, held)) is not None and held.run == run:
                callback(child)

        held.add_clock(asyncio.get_running_loop().call_later(delay_s, if_still_running))


def _is_stuck(child: ChildProcess, jobs_to_kill: Sequence[HeldJob]) -> bool:
    """Return whether a blocked event loop is a reason not to wait for the other jobs."""
    blocker = child.loop_watch.blocker
    if blocker is not None and blocker not in jobs_to_kill:
        # Mere leftover work is no reason to repeat jobs because one of them blocks for a moment.
        return not all(held.stop.lingering for held in jobs_to_kill)
    return bool(child.loop_watch.blocked_reason)
