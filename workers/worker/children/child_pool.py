"""The child processes of a worker: starts them early, gives them jobs, limits and replaces them.

Job functions never run in the process that renews leases. Functions that run in a child process get
up to one process per slot, for one job at a time. Coroutines and functions in threads share one
process. The pool outlives sessions, and so do its running jobs; see `reclaim`.
A call of a batch function is given like one job; the owner hears only of its members.
"""

import asyncio
import heapq
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import groupby, repeat
from operator import attrgetter
from typing import Protocol

import structlog
from attrs import evolve

from coord.old_names.renamed import add_old_names
from coord.process.mark_guard import MarkGuard
from coord.process.usage import resident_bytes
from coord.recipes.parts.timer import Timer
from coord.workers.child_protocol import (
    Cancel,
    Configure,
    Failed,
    Finished,
    Interrupt,
    Loaded,
    LogChunk,
    Lost,
    Outcome,
    OutcomeStored,
    ProgressReport,
    Recall,
    RequestLog,
    RunJob,
    Stopping,
    ToFlow,
)
from coord.workers.errors import AppNotLoaded
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.worker.children.candidate import Candidate, Vacancy
from coord.workers.worker.children.child_process import ChildProcess, last_output
from coord.workers.worker.children.edit_gate import EditGate
from coord.workers.worker.children.failure_streaks import ReplacementBackoff
from coord.workers.worker.children.launcher import Launcher
from coord.workers.worker.held_call import HeldCall, jobs_of, run_of
from coord.workers.worker.held_job import NO_JOB, NOT_RESTARTED, WORKER_STOPPED, Answer, HeldJob
from coord.workers.worker.settings import CLEANUP_S, SLOTS_MAX, PoolSettings

AHEAD_IN_CHILD_US = 4_000  # of work that waits in a child behind its running job
AHEAD_IN_CHILD_MAX = 256
IN_CHILD_MS_MAX = 1_000  # a job that waits in a child has started or is returned by then
AHEAD_IN_WORKER_US = 20_000  # of work per slot that waits in the worker
AHEAD_IN_WORKER_MAX = 1024  # enough to fill four children
LOOKAHEAD = 32  # jobs that may wait for a process while async jobs behind them are claimed
SHORT_US = 500_000  # the start of a longer job is always recorded first
LONG_US = 100_000
INSTANT_US = 1_000
_WEIGHT = 0.1
IN_CHILD = "child"
RESTART_S = 1.0  # delay after a child that ended before it had done anything
RESTART_S_MAX = 30.0  # the delay grows while children keep failing to start
STUCK_S = 0.05  # from a child that runs one job for so long, the waiting jobs are taken back
ASK_S = 5.0  # interval of checks whether a busy child still has its jobs
LOSSES_MAX = 10_000  # that wait for a child; then the oldest are not told
REPORT_S = 10.0  # how long a stopping worker waits for a child to tell its hooks
RETIRE_S_MAX = 600.0  # how long a job that is to be killed waits for its neighbours
POSTPONE_S = 60.0  # after waiting so long for a child's job, a reload reports that it is postponed
SHARED_EXIT_S = 5.0  # how long a reload waits for the jobs of the shared child
_STOPPED = "the worker stopped"
_RELOADED = "the worker reloaded"

log = structlog.get_logger("workers")


# How long jobs take in this worker. Short ones are claimed and given to children ahead of time.
#
# A single long job raises the mean considerably. An estimate that is too long costs a little speed,
# but with one that is too short, jobs wait although another worker could run them.
class RunTimes:
    """Moving averages of run times."""

    def __init__(self) -> None:
        self._by_name_us: dict[str, float] = {}
        self._all_us = float("inf")

    def record(self, name: str, took_us: float, count: int = 1) -> None:
        """Add the mean run time of `count` jobs."""
        self._by_name_us[name] = _mean(self._by_name_us.get(name), took_us, count)
        known = None if self._all_us == float("inf") else self._all_us
        self._all_us = _mean(known, took_us, count)

    def record_all(self, answers: Sequence[Answer]) -> None:
        """Add the run times of attempts."""
        times_us: defaultdict[str, list[int]] = defaultdict(list)
        for held, outcome in answers:
            times_us[held.job.name].append(outcome.took_us)
        for name, each in times_us.items():
            self.record(name, sum(each) / len(each), len(each))

    def is_long(self, name: str) -> bool:
        """Tell whether a job of this name may keep its slot for longer than others should wait."""
        return self._by_name_us.get(name, LONG_US) >= LONG_US

    def is_short(self, name: str) -> bool:
        """Tell whether jobs of this name are known to be short."""
        return self._by_name_us.get(name, SHORT_US) < SHORT_US

    @property
    def are_instant(self) -> bool:
        """Whether the recent jobs took less time than a write to the store does."""
        return self._all_us < INSTANT_US

    def depth(self, name: str) -> int:
        """Return how many jobs a child may have that runs a job of this name; 1 or more."""
        mean_us = self._by_name_us.get(name)
        if mean_us is None:
            return 1
        return max(1, min(AHEAD_IN_CHILD_MAX, int(AHEAD_IN_CHILD_US / max(mean_us, 1.0))))

    def ahead(self, slots: int) -> int:
        """Return how many jobs a worker may claim beyond its slots; 0 if jobs are long."""
        return min(AHEAD_IN_WORKER_MAX, int(slots * AHEAD_IN_WORKER_US / max(self._all_us, 1.0)))


def _mean(before_us: float | None, took_us: float, count: int) -> float:
    if before_us is None:
        return float(took_us)
    return took_us + (1 - _WEIGHT) ** count * (before_us - took_us)


class PoolOwner(Protocol):
    """Gives jobs to the pool, and is told their outcomes."""

    def on_outcomes(self, answers: Sequence[Answer]) -> None:
        """Called when attempts have ended."""
        ...

    def on_started(self, held: HeldJob) -> None:
        """Called when a job under a rate has started."""
        ...

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """Called when a job has reported its progress."""
        ...

    def on_flow_message(self, held: HeldJob, body: bytes) -> None:
        """Called with a message of a durable function; `answer` replies."""
        ...

    def on_log(self, held: HeldJob, said: LogChunk) -> None:
        """Called with output of a job, requested by `request_log`."""
        ...

    def on_returned(self, jobs: Sequence[HeldJob]) -> None:
        """Called with jobs that were not finished, for reasons unrelated to them."""
        ...

    def on_capacity(self) -> None:
        """Called when there may be room for more jobs."""
        ...


class ChildPool:
    """The child processes of one worker; `owner` is the current session."""

    def __init__(self, settings: PoolSettings, timer: Timer, pace: RunTimes) -> None:
        self.owner: PoolOwner | None = None
        self.functions: dict[str, str] = {}
        """Where each job function runs, by name: in a child of its own, or beside others."""
        self.known = KnownFunctions()
        """The parameters of each job function."""
        self.application = Loaded({})
        """The application, as a child last reported it."""
        self.calls: list[HeldCall] = []
        """The calls of batch functions that were given to children and are not answered."""
        self.has_few_processes = False
        """Whether a job may find a free slot, but no process."""
        self._has_sequential_functions = self._has_concurrent_functions = False
        self.app_path = settings.app
        self.slots = settings.slots
        self.cleanup_s = CLEANUP_S
        """How long an interrupted job may clean up before it is killed."""
        self.has_progress_timeouts = asyncio.Event()
        """Set once a child has reported a function with a progress timeout."""
        self.mark_guard = MarkGuard()
        self._backoffs: defaultdict[str, ReplacementBackoff] = defaultdict(ReplacementBackoff)
        self._starts_failing_since_s = 0.0
        self._failed_starts: dict[bool, str] = {}
        """Why the last child of a kind, concurrent or not, has ended before it was ready."""
        self._settings = settings
        self._timer = timer
        self._pace = pace
        self._children: list[ChildProcess] = []
        self._interrupted: dict[ChildProcess, list[HeldJob]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._stopping = False
        self._runs = 0
        self._launcher = Launcher(settings, self)
        self.fork_program = self._launcher.fork_program
        self._processes = settings.process_count
        self._restarts = 0
        self.edits = EditGate()
        self._starting_indexes: set[int] = set()
        self._is_loaded = asyncio.Event()
        self._vacancy: Vacancy | None = None
        self._is_started = False
        self._not_loaded = ""
        self._memory_warning = ""
        self._reports: deque[Lost | OutcomeStored] = deque(maxlen=LOSSES_MAX)
        self._reports_sent = asyncio.Event()

    # --- lifetime ---

    def use_timer(self, timer: Timer) -> None:
        """Take the time from the worker, which may be created after its pool."""
        self._timer = timer

    @property
    def pace(self) -> RunTimes:
        """How long its jobs take."""
        return self._pace

    async def start(self) -> None:
        """Start the children and wait until each has imported the application, unless that is done.

        Raises:
            AppNotLoaded: the import failed in one of them.
        """
        if self._is_started:
            return
        async with self._launcher.first_children():
            await self._start_child(concurrent=False)
            await self._is_loaded.wait()
            await asyncio.gather(*self._tasks)
        await asyncio.gather(*(child.imported() for child in self._children))
        if self._not_loaded:
            await self.stop()
            about = f"{self._settings.app}: "
            raise AppNotLoaded(about + self._not_loaded.removeprefix(about))
        self._is_started = True

    async def let_exit(self, within_s: float) -> None:
        """Let idle children run their hooks and exit; wait at most so long. Then call `stop`."""
        if self._reports:  # the last child was killed, and its replacement is starting
            self._reports_sent.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._reports_sent.wait(), REPORT_S)
        self._stopping = True
        started = [child for child in self._children if child.functions is not None]
        for child in started:
            child.retire()
        try:
            async with asyncio.timeout(within_s):
                for child in started:
                    await child.over()
        except TimeoutError:
            log.warning("killing a child that did not exit in time", cleanup_s=within_s)

    async def stop(self) -> None:
        """Kill all children and wait until they have ended."""
        self._stopping = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        children = list(self._children)
        for child in children:
            child.kill(_STOPPED)
        await asyncio.gather(*(child.over() for child in children))
        await self._launcher.close()
        self.mark_guard.close()

    @property
    def is_stopping(self) -> bool:
        """Whether its processes are being ended for good."""
        return self._stopping

    def restart(self) -> None:
        """Replace each child once it has finished its jobs, even if the new code does not start."""
        self._restarts += 1
        self.edits.on_edit()
        self._launcher.reload()
        for child in list(self._children):
            self._retire(child)

    async def reload(
        self,
        prepare: Callable[[Loaded], Awaitable[None]],
        on_postponed: Callable[[], object] = lambda: None,
    ) -> None:
        """Start a child from the code on disk, and retire the others once it is ready.

        An `around_process` hook may hold a port, lock or device. So unless `overlap_hooks` is set,
        one old child with such a hook exits first. After any error, including one of `prepare`,
        that child is started again, and the other old children keep running.

        Args:
            prepare: is called with the new application, before that gets a job.
            on_postponed: is called if no old child has made room within POSTPONE_S.

        Raises:
            AppNotLoaded: the import or a hook has failed in the new child.
        """
        if not self.application.has_process_hook:
            await self._switch(prepare, index=0)
        elif self._settings.overlap_hooks:
            regular_count = self._processes * self._has_sequential_functions
            regular_count += self._has_concurrent_functions
            await self._switch(prepare, self._free_index(regular_count))
        else:
            await self._launcher.check_import()
            await self._switch_in_place(prepare, on_postponed)

    async def _switch_in_place(
        self, prepare: Callable[[Loaded], Awaitable[None]], on_postponed: Callable[[], object]
    ) -> None:
        vacancy = Vacancy()
        with ExitStack() as stack:
            self._vacancy = vacancy
            stack.callback(setattr, self, "_vacancy", None)
            stack.callback(vacancy.closed.set)
            vacancy.is_coming = self._kill_starting_children()
            ready = [child for child in self._children if child.is_ready]
            for child in sorted(ready, key=attrgetter("concurrent")):
                if child.concurrent or not child.assigned:
                    self._make_room(child)
            await asyncio.wait([vacancy.concurrent], timeout=POSTPONE_S)
            if not vacancy.concurrent.done():
                on_postponed()
            concurrent = await vacancy.concurrent
            index = self._free_index()
            self._starting_indexes.add(index)
            stack.callback(self._starting_indexes.discard, index)
            await self._switch(prepare, index, concurrent)
            vacancy.is_filled = True

    def _make_room(self, child: ChildProcess) -> None:
        """Retire a child if a reload needs its place."""
        vacancy = self._vacancy
        if vacancy is None or vacancy.is_coming or vacancy.concurrent.done() or child.retiring:
            return
        if self._failed_starts and self._tasks:  # use the place in which no child starts
            return
        vacancy.is_coming = True
        child.retire()
        if child.concurrent and child.assigned:  # its jobs may never end
            self._spawn_child(concurrent=True, after=child, wait_s_max=SHARED_EXIT_S)
        else:
            self._spawn_child(child.concurrent, after=child)

    async def _switch(
        self,
        prepare: Callable[[Loaded], Awaitable[None]],
        index: int,
        concurrent: bool | None = None,
    ) -> None:
        """Try a candidate, and accept it. By default, its application decides its kind."""
        candidate = Candidate()
        try:
            child = await self._launcher.start_candidate(candidate, index)
            await child.imported()
            if child.is_ready:
                await prepare(child.application)
            if not child.is_ready or self._stopping:
                cause = child.cause_of_death or "the new child or its worker has stopped"
                raise AppNotLoaded(cause)
        except BaseException:
            await candidate.discard()
            raise
        self._restarts += 1
        self._launcher.accept(candidate)
        self._kill_starting_children()
        for old in list(self._children):
            if self.application.has_process_hook:  # each successor must wait for its predecessor
                self._retire(old)
            else:
                old.retire()
        if concurrent is None:
            kinds = child.application.functions.values()
            concurrent = bool(kinds) and IN_CHILD not in kinds
        child.concurrent = concurrent
        child.index = index
        child.is_candidate = False
        self._children.append(child)
        self.on_loaded(child)

    def _kill_starting_children(self) -> bool:
        """Keep them from reporting the old release later; return whether there were any."""
        starting = [child for child in self._children if child.functions is None]
        for child in starting:
            child.kill(_RELOADED)
        return bool(starting)

    def resize(self, slots: int) -> None:
        """Run so many jobs at a time from now on; running ones are not disturbed."""
        has_grown = slots > self.slots
        self._settings = evolve(self._settings, slots=min(slots, SLOTS_MAX))
        self.slots, self._processes = self._settings.slots, self._settings.process_count
        self._note_kinds()
        self._drop_spare_children()
        if has_grown and "thread" in self.functions.values():  # its threads are limited
            for child in [each for each in self._children if each.concurrent and each.is_ready]:
                self._retire(child)
        self._spawn_missing()
        self._notify_capacity()

    def _spawn_missing(self) -> None:
        for _ in range(self._missing(concurrent=False) if self._has_sequential_functions else 0):
            self._spawn_child(concurrent=False)
        if self._has_concurrent_functions and self._missing(concurrent=True) > 0:
            self._spawn_child(concurrent=True)

    def _note_kinds(self) -> None:
        kinds = {kind == IN_CHILD for kind in self.functions.values()} or {True}
        self._has_sequential_functions = True in kinds
        self._has_concurrent_functions = False in kinds
        self.has_few_processes = True in kinds and self._processes < self.slots

    def _drop_spare_children(self) -> None:
        for child in sorted(self._sequential(), key=attrgetter("index"))[self._processes :]:
            child.retire()
        shared = [child for child in self._children if child.concurrent and child.is_ready]
        for child in sorted(shared, key=attrgetter("index"))[1:]:
            child.retire()

    @property
    def pids(self) -> tuple[int, ...]:
        """Process ids of the living children."""
        return tuple(child.pid for child in self._children if child.pid is not None)

    @property
    def assigned(self) -> list[HeldJob]:
        """All jobs that were given to children and are not answered."""
        given = (each for child in self._children for each in child.assigned.values())
        return [held for each in given for held in jobs_of(each)]

    @property
    def running(self) -> int:
        """Number of running jobs; a call of a batch function counts as one."""
        return sum(
            len(child.assigned) if child.concurrent else bool(child.assigned)
            for child in self._children
        )

    @property
    def is_ready(self) -> bool:
        """Whether any child can be given jobs."""
        return any(child.is_ready for child in self._children)

    def claimable(self, wanted: int, waiting: int) -> int:
        """Return how many jobs to claim, as any may need a process; some are `waiting` already."""
        if not self.has_few_processes:
            return wanted
        most = self._processes + self._pace.ahead(self._processes)
        if self._has_concurrent_functions:
            if not waiting and any(not child.assigned for child in self._sequential()):
                return wanted
            most += LOOKAHEAD
        return min(wanted, most - waiting)

    def needs_process(self, job: Job) -> bool:
        """Tell whether a job needs a child of its own, unlike async and thread jobs."""
        return self.functions.get(job.name, IN_CHILD) == IN_CHILD

    @property
    def allows_overtaking(self) -> bool:
        """Whether long jobs occupy all processes, while async and thread jobs could start."""
        if not (self.has_few_processes and self._has_concurrent_functions):
            return False
        long_ago_s = asyncio.get_running_loop().time() - STUCK_S
        return all(each.assigned and each.busy_since_s < long_ago_s for each in self._sequential())

    def _sequential(self) -> Iterator[ChildProcess]:
        return (child for child in self._children if not child.concurrent and child.is_ready)

    @property
    def is_stalled(self) -> bool:
        """Whether every slot has been busy with the same job for a while."""
        if self.running < self._settings.slots:
            return False
        long_ago_s = asyncio.get_running_loop().time() - STUCK_S
        return all(child.busy_since_s < long_ago_s for child in self._children if child.assigned)

    @property
    def warnings(self) -> tuple[str, ...]:
        """What is wrong with the children now, for people."""
        blocked = (child.loop_watch.trouble for child in self._children if child.assigned)
        return tuple(filter(None, (self.fault, *blocked, self._memory_warning)))

    @property
    def fault(self) -> str:
        """Why some jobs cannot run, as no child for them can start; "" if all can."""
        ready = {child.concurrent for child in list(self._children) if child.is_ready}
        causes = [cause for kind, cause in self._failed_starts.copy().items() if kind not in ready]
        return f"it cannot run jobs, because no child process starts: {causes[0]}" if causes else ""

    def watch_loops(self) -> None:
        """Find out whether a job blocks its event loop; call this often while jobs run."""
        for child in self._children:
            if child.concurrent and child.assigned:
                child.watch_loop(asyncio.get_running_loop().time())
        for child in [each for each in self._children if each.doomed]:
            self._kill_if_due(child)

    def watch_memory(self) -> None:
        """Kill children with jobs that have outgrown their limit; call this often."""
        most = self._settings.child_memory_bytes_kill
        for child in list(self._children) if most else ():
            if child.assigned and child.pid and (used := resident_bytes(child.pid)) > most:
                child.is_overgrown = True
                child.kill(f"the process used {used >> 20} MiB of memory; limit: {most >> 20} MiB")

    def ask_for_stacks(self) -> None:
        """Have every child write the stacks of its threads to standard error."""
        for child in self._children:
            child.ask_for_stacks()

    @property
    def last_output(self) -> str:
        """The last output of each child since its last answer."""
        return "\n".join(
            f"--- child {child.pid} ---\n{last_output(child)}" for child in self._children
        )

    # --- jobs ---

    def give(self, backlog: Iterator[HeldJob]) -> int:
        """Give jobs to children in order while there is room, and return how many were given.

        It stops at the first job without room, so that no later job overtakes it.
        """
        given: defaultdict[ChildProcess, list[RunJob]] = defaultdict(list)
        now_unix_ms = self._timer.now_unix_ms()
        for held, child in self._placed(backlog):
            given[child].append(self._assign(held, child, now_unix_ms))
        for child, runs in given.items():
            if child.concurrent or len(child.assigned) == len(runs):
                child.busy_since_s = asyncio.get_running_loop().time()
            child.send(runs)
            if child.concurrent and self._limit_reached(child):
                self._retire(child)  # it may never be idle
        return sum(map(len, given.values()))

    def cancel(self, held: HeldJob, reason: str) -> None:
        """Ask a child to cancel a job; after the grace time, interrupt the job and then kill it.

        Then `owner.on_outcomes` is called; if the job had not started, `owner.on_returned`. A call
        of a batch function is treated like this only once none of its jobs is wanted any more.
        """
        child = self._child_of(held)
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
            grace_s = self._settings.cancel_grace_ms / 1000
            self._later(grace_s, held, partial(self._interrupt_then_kill, held, cause))

    def _interrupt_then_kill(self, held: HeldJob, cause: str, child: ChildProcess) -> None:
        if not (held.is_overdue or held.is_interrupted):  # else it is cleaning up already
            child.send([Interrupt(held.run)])
        if not child.concurrent:  # an exception at an arbitrary line can leave broken state
            self.on_spoiled(child)
        self._later(self.cleanup_s, held, partial(self._kill_hung, held, cause))

    def progress_timeouts(self) -> Iterator[tuple[HeldJob, int]]:
        """Yield the running jobs and calls that must report progress, with their timeouts in ms."""
        for child in self._children:
            for run, held in child.assigned.items():
                timeout_ms = child.application.progress_timeouts_ms.get(held.job.name)
                is_ending = run in child.lingering or run in child.stalled or held in child.doomed
                if timeout_ms and held.started_unix_ms and not is_ending:
                    yield held, timeout_ms

    def stop_stalled(self, held: HeldJob, cause: str) -> None:
        """Log where a job hangs, interrupt it and then kill it. Its attempt fails with `cause`."""
        child = self._child_of(held)
        if child is None:
            return

        def stop() -> None:
            log.warning("a job hangs", job=held.id, cause=cause, exception=held.stack)
            child.stalled[held.run] = cause
            self._interrupt_then_kill(held, cause, child)

        child.note_stack(held, stop)

    def interrupt_some(self, is_wanted: Callable[[HeldJob], bool], reason: str) -> int:
        """Interrupt the wanted jobs and take back all that have not started; return how many."""
        count, self._interrupted = 0, {}
        for child in self._children:
            if child.assigned and not child.concurrent:
                child.send([Recall()])
            for held in child.assigned.values():
                if any(map(is_wanted, jobs_of(held))):
                    self._interrupt(child, held, reason)
                    self._interrupted.setdefault(child, []).append(held)
                    count += len(jobs_of(held))
        return count

    def kill_interrupted(self) -> None:
        """Kill at once whatever still runs of the jobs of `interrupt_some`, with their programs."""
        interrupted, self._interrupted = self._interrupted, {}
        for child, jobs in interrupted.items():
            for held in jobs:
                if held.started_unix_ms and child.assigned.get(held.run) is held:
                    child.doomed.setdefault(held, "the job did not stop, and was killed")
            is_exiting = child.retiring and not child.assigned
            if child.is_spoiled or is_exiting or any(held in child.doomed for held in jobs):
                self._kill_doomed(child, type(child).kill)

    def announce_stop(self) -> None:
        """Tell running jobs that the worker stops, and take back those that have not started."""
        for child in self._children:
            if child.assigned:
                child.send([Recall(), Stopping()])

    def interrupt(self, spared: Container[HeldJob] = ()) -> None:
        """Interrupt jobs that still run after `announce_stop`; `owner.on_outcomes` is called."""
        for child in self._children:
            for held in child.assigned.values():
                if held not in spared:
                    self._interrupt(child, held, WORKER_STOPPED)

    def terminate_others(self, spared: Container[HeldJob]) -> None:
        """After `interrupt`, end the busy children that run none of the spared jobs."""
        for child in list(self._children):
            if child.assigned and not any(held in spared for held in child.assigned.values()):
                child.terminate(_STOPPED)

    def _interrupt(self, child: ChildProcess, held: HeldJob, reason: str) -> None:
        if not (held.is_overdue or held.is_interrupted):  # else it is cleaning up already
            for each in (held, *jobs_of(held)):
                each.is_interrupted, each.interruption = not each.is_overdue, reason
            child.send([Interrupt(held.run)])

    def request_log(self, held: HeldJob, beyond: int) -> None:
        """Request the output of a job after a byte of its log; `owner.on_log` is called with it."""
        child = self._child_of(held)
        if child is not None:
            child.send([RequestLog(held.run, beyond)])

    def answer(self, held: HeldJob, body: bytes) -> None:
        """Send a message to a durable function, if it runs."""
        if (child := self._child_of(held)) is not None:
            child.send_soon(ToFlow(held.run, body))

    def report_loss(self, held: HeldJob, attempt: int, cause: str, *, is_fatal: bool) -> None:
        """Tell the application's hooks of a lost attempt, as soon as a child is ready."""
        if self.application.hears_losses:
            self._reports.append(Lost(str(held.id), held.kv.value, attempt, cause, is_fatal))
            self._send_reports()

    def report_outcomes(
        self, jobs: Sequence[HeldJob], state: State, cause: str, cause_code: str
    ) -> None:
        """Tell the application's hooks of stored outcomes, as soon as a child is ready."""
        if not self.application.handles_outcomes:
            return
        now_unix_ms = self._timer.now_unix_ms()
        for held in (each for each in jobs if each.job.name != NO_JOB):
            took_ms = held.started_unix_ms and now_unix_ms - held.started_unix_ms
            attempt = min(held.attempt, held.job.attempts_max)
            self._reports.append(
                OutcomeStored(
                    str(held.id),
                    held.kv.value,
                    state,
                    attempt,
                    cause,
                    took_ms,
                    held.reported_by,
                    cause_code,
                )
            )
        self._send_reports()

    def _send_reports(self) -> None:
        ready = [child for child in self._children if child.is_ready]
        if ready:  # one that runs a job at a time tells them after that job
            min(ready, key=lambda each: not each.concurrent and bool(each.assigned)).send(
                self._reports
            )
            self._reports.clear()
            self._reports_sent.set()

    def give_up(self, held: HeldJob, cause: str) -> None:
        """Like `cancel`, but without a grace time if the job has its child to itself."""
        if (child := self._child_of(held)) is not None and [*child.assigned.values()] == [held]:
            self._kill_for(child, held, cause)
        else:
            self.cancel(held, cause)

    def kill_for(self, held: HeldJob, cause: str) -> None:
        """Kill the child that runs a job; `owner.on_outcomes` is called, others are returned."""
        if (child := self._child_of(held)) is not None:
            self._kill_for(child, held, cause)

    def take_back(self) -> None:
        """Take back jobs that wait behind a long one; `owner.on_returned` is called with them.

        A child that has been busy for long is asked now and then even if no job waits. Jobs that it
        no longer has then count as failed, because their outcome was lost.
        """
        now_s = asyncio.get_running_loop().time()
        for child in self._children:
            waits = not child.concurrent and len(child.assigned) > 1
            is_late = child.assigned and now_s - max(child.asked_s, child.busy_since_s) >= ASK_S
            if is_late or (waits and now_s - child.busy_since_s >= STUCK_S):
                child.asked_s = now_s
                child.send([Recall()])

    async def terminate(self, reason: str) -> list[HeldJob]:
        """Like `abandon`, but programs that the jobs have started first get TERM and some time."""
        busy = [child for child in self._children if child.assigned]
        abandoned = self.abandon(reason, ChildProcess.terminate)
        await asyncio.gather(*(child.over() for child in busy))
        return abandoned

    def abandon(
        self, reason: str, end: Callable[[ChildProcess, str], None] | None = None
    ) -> list[HeldJob]:
        """Kill every child that has jobs and return those jobs, without calls to the owner."""
        abandoned = self.assigned
        self.calls.clear()
        for child in tuple(self._children):  # an inline child leaves the list as it is killed
            if child.assigned:
                for held in child.assigned.values():
                    held.stop_clocks()
                child.assigned.clear()
                (end or type(child).kill)(child, reason)
        return abandoned

    def _placed(self, backlog: Iterator[HeldJob]) -> Iterator[tuple[HeldJob, ChildProcess]]:
        """Yield jobs with their children; each must be assigned before the next is asked for."""
        depths: dict[ChildProcess, int] = {}
        for _, alike in groupby(backlog, attrgetter("job.name", "job.expires_unix_ms")):
            room = None
            for held in alike:
                room = room or self._room_for(held.job, depths)
                if (child := next(room, None)) is None:
                    return
                yield held, child

    def _room_for(self, job: Job, depths: dict[ChildProcess, int]) -> Iterator[ChildProcess]:
        """Yield a child for each job like this one that there is room for, the emptiest first.

        `depths` keeps how many jobs those children may have that are being filled.
        """
        free = self._settings.slots - self.running
        concurrent = not self.needs_process(job)
        ready = [each for each in self._children if each.concurrent is concurrent and each.is_ready]
        if concurrent:
            yield from repeat(ready[0], free) if ready else ()
            return
        own_depth = 1 if self._expires_soon(job) else self._depth(job.name)
        for child in ready:
            if not child.assigned:
                if free <= 0 or self._limit_reached(child):
                    return
                free, depths[child] = free - 1, own_depth
                yield child
        long_ago_s = asyncio.get_running_loop().time() - STUCK_S
        moving = (each for each in ready if each in depths or each.busy_since_s > long_ago_s)
        loads = sorted((len(child.assigned), at, child) for at, child in enumerate(moving))
        while loads:
            load, at, child = loads[0]
            if child not in depths:
                names = {held.job.name for held in child.assigned.values()}
                depth = min(own_depth, *map(self._depth, names))
                # It is refilled only when it is half empty, which needs fewer messages.
                depths[child] = depth if load < depth // 2 else 0
            elif own_depth < depths[child]:
                depths[child] = own_depth
            if load >= depths[child] or self._limit_reached(child):
                return
            yield child
            heapq.heapreplace(loads, (load + 1, at, child))

    def _depth(self, name: str) -> int:
        # How long a call of a batch function takes depends on its size.
        return 1 if name in self.application.batches else self._pace.depth(name)

    def _expires_soon(self, job: Job) -> bool:
        """Tell whether a job may expire while it waits in a child, which would not notice."""
        return 0 < job.expires_unix_ms < self._timer.now_unix_ms() + IN_CHILD_MS_MAX

    def _limit_reached(self, child: ChildProcess) -> bool:
        return 0 < self._settings.jobs_per_child_max <= child.ended + len(child.assigned)

    def _assign(self, held: HeldJob, child: ChildProcess, now_unix_ms: int) -> RunJob:
        held.run = self._runs = self._runs + 1
        held.is_restartable = held.job.name not in child.application.not_restartable
        if child.concurrent or not child.assigned:
            self._start_clock(held, now_unix_ms)
        child.assigned[held.run] = held
        return self._assign_members(held) if isinstance(held, HeldCall) else run_of(held)

    def _assign_members(self, call: HeldCall) -> RunJob:
        """Start the jobs of a call, which is never given to a child that starts it later."""
        self.calls.append(call)
        now_unix_ms = call.started_unix_ms
        for held in call.members:
            self._runs += 1
            held.run, held.started_unix_ms = self._runs, now_unix_ms
            if held.job.total_limit_ms:
                left_ms = held.job.overdue_unix_ms(now_unix_ms) - now_unix_ms
                self._later(left_ms / 1000, call, partial(self._end_overdue_member, call, held))
        return call.as_run()

    def _end_overdue_member(self, call: HeldCall, held: HeldJob, child: ChildProcess) -> None:
        held.is_overdue = True
        child.send([Interrupt(held.run, is_overdue=True)])
        if call.call_off(held):
            self._end_overdue(child, call)

    def _start_clock(self, held: HeldJob, now_unix_ms: int) -> None:
        held.started_unix_ms = now_unix_ms
        limit_ms = held.job.hard_limit_ms
        if limit_ms:
            cause = f"hard limit of {limit_ms} ms exceeded"
            self._later(limit_ms / 1000, held, partial(self._kill_hung, held, cause))
        if held.job.total_limit_ms:
            left_ms = held.job.overdue_unix_ms(held.started_unix_ms) - held.started_unix_ms
            self._later(left_ms / 1000, held, lambda child: self._end_overdue(child, held))

    def _end_overdue(self, child: ChildProcess, held: HeldJob) -> None:
        held.is_overdue = True
        if not held.is_interrupted:  # else it is cleaning up already
            child.send([Interrupt(held.run, is_overdue=True)])
        self._kill_after_grace(held, "the job did not stop, and was killed")

    def _kill_after_grace(self, held: HeldJob, cause: str) -> None:
        grace_s = self._settings.cancel_grace_ms / 1000
        self._later(grace_s, held, partial(self._kill_hung, held, cause))

    def _kill_hung(self, held: HeldJob, cause: str, child: ChildProcess) -> None:
        def kill() -> None:
            if held.stack:
                log.warning("a job hangs", job=held.id, cause=cause, exception=held.stack)
            self._kill_for(child, held, cause)

        if child.concurrent or child.head is held:
            child.note_stack(held, kill)

    def _later(self, delay_s: float, held: HeldJob, do: Callable[[ChildProcess], None]) -> None:
        """Call `do` if the job still runs after so long."""
        run = held.run

        def if_still_running() -> None:
            if (child := self._child_of(held)) is not None and held.run == run:
                do(child)

        held.clocks.append(asyncio.get_running_loop().call_later(delay_s, if_still_running))

    def _kill_for(self, child: ChildProcess, held: HeldJob, cause: str) -> None:
        """Kill a child because of one job; jobs that run beside it may finish first."""
        if not child.concurrent and child.head is not held:
            return  # it has not been started
        if held not in child.doomed:
            child.doomed[held] = cause
            self._later(RETIRE_S_MAX, held, self._kill_doomed)
        if not self._kill_if_due(child):
            log.warning(
                "a job will be killed when the other jobs in its process end",
                job=held.id,
                cause=cause,
            )
            child.send([Cancel(held.run, cause)])  # which most coroutines heed
            self._retire(child)

    def _kill_if_due(self, child: ChildProcess) -> bool:
        """Kill a child for its doomed jobs, unless others make progress in it."""
        child.doomed = {
            held: why for held, why in child.doomed.items() if held.run in child.assigned
        }
        has_neighbours = child.concurrent and len(child.assigned) > len(child.doomed)
        is_due = bool(child.doomed) and not (has_neighbours and not child.loop_watch.trouble)
        if is_due:
            self._kill_doomed(child)
        return is_due

    def _kill_doomed(
        self, child: ChildProcess, end: Callable[[ChildProcess, str], None] | None = None
    ) -> None:
        if child.killed_for and end is None:
            return
        guilty = next((held.id for held in child.doomed), "the programs of another job")
        cause = next(iter(child.doomed.values()), "a job has left programs running")
        for run, held in child.assigned.items():
            if run in child.lingering or run in child.stalled:  # its attempt must count
                child.doomed.setdefault(held, cause)
        # They keep their claims until the child and its programs have ended.
        child.bystanders = {
            held: guilty for held in child.assigned.values() if held not in child.doomed
        }
        (end or type(child).terminate)(child, cause)

    def _return_bystanders(self, child: ChildProcess, jobs: Sequence[HeldJob]) -> None:
        returned = []
        for held in jobs:
            if held.started_unix_ms and not held.may_restart:
                held.stop_clocks()
                why = NOT_RESTARTED.format(f"its process was killed for {child.bystanders[held]}")
                self._notify_ended([(held, Failed(held.run, 0, why, is_lost=True))])
            else:
                returned.append(held)
        self._return(returned)

    def _child_of(self, held: HeldJob) -> ChildProcess | None:
        for child in self._children:
            if child.assigned.get(held.run) is held:
                return child
            if self.calls and (call := child.call_of(held.run)) and call.member(held.run) is held:
                return child
        return None

    # --- events of children ---

    def on_loaded(self, child: ChildProcess) -> None:
        """See ChildOwner. Each child reports which kinds of children are needed."""
        assert child.functions is not None
        if child.retiring and self._is_started:  # it may have imported the previous release
            self.edits.on_lost()
            return
        first = not self._is_loaded.is_set()
        self._failed_starts.pop(child.concurrent, None)
        self.edits.on_loaded()
        self.functions = child.functions
        self.application = child.application
        child.record.ready_s = asyncio.get_running_loop().time()
        if child.application.progress_timeouts_ms:
            self.has_progress_timeouts.set()
        if self.application.parameters != self.known.functions:
            self.known = KnownFunctions(functions=self.application.parameters)
        self._note_kinds()
        if first:
            child.concurrent = not self._has_sequential_functions
        child.begin(self._begin(child.concurrent))
        self._check_memory(child.application.rss_bytes)
        if self._reports:
            self._send_reports()
        if first:
            self._is_loaded.set()
            sequences = self._processes if self._has_sequential_functions else 0
            missing = [False] * (sequences - (not child.concurrent))
            missing += [True] * (self._has_concurrent_functions and not child.concurrent)
            for concurrent in missing:
                self._spawn_child(concurrent)
        elif self._is_started:  # a release may have the first function of its kind
            self._spawn_missing()
        self._drop_spare_children()  # it may have been starting when the pool shrank
        self._make_room(child)
        self._notify_capacity()

    def on_answered(self, child: ChildProcess, answers: Sequence[Answer]) -> None:
        """See ChildOwner."""
        now_unix_ms = self._timer.now_unix_ms()
        if not child.concurrent and (head := child.head) is not None:
            self._start_clock(head, now_unix_ms)
        if child.doomed or child.lingering or child.stalled:
            answers = [(held, _as_if_killed(child, held, outcome)) for held, outcome in answers]
        outdated: list[HeldJob] = []
        for held, outcome in answers:
            held.started_unix_ms = held.started_unix_ms or now_unix_ms
            if held.clocks:
                held.stop_clocks()
            if type(held) is HeldCall:
                child.is_spoiled |= held.spoils_child
            if type(outcome) is Failed:
                child.is_spoiled |= outcome.replace
                if outcome.is_misfit and self._is_outdated(child, held.job):
                    outdated.append(held)
            has_failed = _has_failed(held, outcome)
            if has_failed is not None and child.record.add(held.job.name, has_failed=has_failed):
                self._replace_failing(child, held.job.name)
        self._pace.record_all(answers)
        self._make_room(child)
        # An interrupted job may have left a transaction open, which ends with its process.
        is_unclean = child in self._interrupted and any(held.is_interrupted for held, _ in answers)
        is_used_up = self._limit_reached(child) and not child.assigned
        if child.is_spoiled or is_unclean or is_used_up or outdated:
            self._retire(child)
        elif self._settings.child_memory_bytes_max and not child.retiring:
            held, outcome = max(answers, key=lambda answer: answer[1].rss_bytes)
            self._retire_if_grown(child, held, outcome.rss_bytes)
        if outdated:
            # Their refusal would count against the newer code, which would then never get them.
            self._notify_ended([each for each in answers if each[0] not in outdated])
            self._return(outdated)
        else:
            self._notify_ended(answers)

    def _replace_failing(self, child: ChildProcess, function: str) -> None:
        """Replace a child in which a function keeps failing, unless it is too early for that."""
        if child.retiring or child.pid is None:  # the test kit has no process to replace
            return
        # One at a time: if a hook fails during an outage, the other children keep working.
        is_replacing = any(not (other.is_ready or other.assigned) for other in self._children)
        if is_replacing or self._starting_indexes or self._failed_starts:
            return
        if self._backoffs[function].request(child.record, asyncio.get_running_loop().time()):
            log.warning("replacing a child in which a function keeps failing", name=function)
            self.on_spoiled(child)

    def on_spoiled(self, child: ChildProcess) -> None:
        """See ChildOwner."""
        if not child.concurrent:
            child.send([Recall()])
        self._retire(child)

    def _is_outdated(self, child: ChildProcess, job: Job) -> bool:
        """Whether a later child has imported another declaration of the job's function."""
        return child.application.parameters.get(job.name) != self.known.functions.get(job.name)

    def _notify_ended(self, answers: Sequence[Answer]) -> None:
        if self.calls:
            answers = [each for answer in answers for each in self._end_call(*answer)]
        if self.owner is not None:
            self.owner.on_outcomes(answers)

    def _end_call(self, held: HeldJob, outcome: Outcome) -> list[Answer]:
        """Return the answers of the members of a call; for a job, its own."""
        if not isinstance(held, HeldCall):
            return [(held, outcome)]
        self.calls.remove(held)
        return list(held.ended(outcome))

    def on_started(self, held: HeldJob) -> None:
        """See ChildOwner."""
        if self.owner is not None:
            self.owner.on_started(held)

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """See ChildOwner."""
        if self.owner is not None:
            for each in jobs_of(held):
                self.owner.on_progress(each, report)

    def on_lingering(self, held: HeldJob, kill_after_ms: int) -> None:
        """See ChildOwner."""

        def kill(child: ChildProcess) -> None:
            log.warning("an attempt has left work running, so its child is killed", job=held.id)
            self._kill_for(child, held, "work started by the job did not end")

        self._later(kill_after_ms / 1000, held, kill)

    def on_advanced(self, held: HeldJob) -> None:
        """See ChildOwner."""
        for each in jobs_of(held):
            each.note_progress(self._timer.now_unix_ms())

    def on_flow_message(self, held: HeldJob, body: bytes) -> None:
        """See ChildOwner."""
        if self.owner is not None:
            self.owner.on_flow_message(held, body)

    def on_log(self, held: HeldJob, said: LogChunk) -> None:
        """See ChildOwner."""
        if self.owner is not None:
            self.owner.on_log(held, said)

    def on_recalled(self, child: ChildProcess, jobs: list[HeldJob]) -> None:
        """See ChildOwner."""
        if not child.assigned:
            self._make_room(child)
        self._return(jobs)

    def on_died(self, child: ChildProcess, jobs: list[HeldJob], cause: str) -> None:
        """See ChildOwner. Running jobs have failed; those that waited behind them are returned."""
        self._children.remove(child)
        if child.functions is None and not self._is_started:
            self._not_loaded = cause
            self._is_loaded.set()
            return
        if child.functions is None and child.killed_for not in (_STOPPED, _RELOADED):
            log.error("a child exited before it was ready", cause=cause)
            if not self._failed_starts:
                self._starts_failing_since_s = asyncio.get_running_loop().time()
            self._failed_starts[child.concurrent] = cause
            if child.not_loaded:
                self.edits.on_failed()
            else:
                self.edits.on_lost()
        self._fail_running(child, [held for held in jobs if held not in child.bystanders], cause)
        self._return_bystanders(child, [held for held in jobs if held in child.bystanders])
        if not self._stopping and self._missing(concurrent=child.concurrent) > 0:
            self._spawn_child(child.concurrent, self._restart_delay_s(child, had_jobs=bool(jobs)))

    def _restart_delay_s(self, child: ChildProcess, *, had_jobs: bool) -> float:
        if child.functions is None:
            failing_s = asyncio.get_running_loop().time() - self._starts_failing_since_s
            # After an edit, `edits` holds children back, and the next edit must apply promptly.
            backoff_s = failing_s / 2 if self._failed_starts and not self.edits.is_untried else 0.0
            return min(max(RESTART_S, backoff_s), RESTART_S_MAX)
        # A new child that dies without a job has a cause that will also end the next one.
        return 0.0 if child.ended or had_jobs or child.killed_for else RESTART_S

    def _fail_running(self, child: ChildProcess, jobs: list[HeldJob], cause: str) -> None:
        guilty = jobs if child.concurrent else jobs[:1]
        log_text = last_output(child)
        has_crashed = child.is_overgrown or not child.killed_for
        is_shared = has_crashed and sum(len(jobs_of(each)) for each in guilty) > 1
        for held in guilty:
            held.stop_clocks()
            had_company = is_shared and isinstance(held, HeldCall)
            lost = Failed(
                held.run,
                0,
                child.doomed.get(held, cause),
                log=_with_stack(log_text, child, held),
                is_lost=True,
                had_company=had_company,
                has_crashed=has_crashed,
                is_shared=is_shared,
            )
            outcome = _as_if_killed(child, held, lost) if held.run in child.lingering else lost
            self._notify_ended([(held, outcome)])
        if not child.concurrent:
            self._return(jobs[1:])

    def _return(self, given: Sequence[HeldJob]) -> None:
        for call in given:
            if isinstance(call, HeldCall):
                call.stop_clocks()
                self.calls.remove(call)
        jobs = [held for each in given for held in jobs_of(each)]
        for held in jobs:
            held.stop_clocks()
            if held.position or held.is_overdue:
                held.record_progress()
            held.was_aborted |= held.started_unix_ms > 0
            held.is_interrupted = False
            held.last_report = None
            held.open_waits = 0
            held.run = 0
            held.started_unix_ms = 0
        if jobs and self.owner is not None:
            self.owner.on_returned(jobs)

    def _check_memory(self, application_bytes: int) -> None:
        most = self._settings.child_memory_bytes_max
        if 0 < most <= application_bytes and not self._memory_warning:
            self._memory_warning = (
                f"the application alone takes {application_bytes >> 20} MiB of memory, more than"
                f" --child-memory-max; a child is replaced once it has grown by {most >> 20} MiB"
            )
            log.warning(self._memory_warning)

    def _retire_if_grown(self, child: ChildProcess, held: HeldJob, rss_bytes: int) -> None:
        most = self._settings.child_memory_bytes_max
        if most <= child.application.rss_bytes:  # a new child would be no better
            most += child.application.rss_bytes
        if rss_bytes > most:
            about = {"mib": rss_bytes >> 20, "jobs": child.ended, "last": held.job.name}
            log.warning("replacing a child that uses too much memory", **about)
            self._retire(child)

    def _retire(self, child: ChildProcess) -> None:
        if not child.retiring:
            child.retire()
            # The hook may hold a device under its number. Long async jobs must not hold up others.
            may_overlap = child.concurrent and child.assigned
            waits = child.application.has_process_hook and not may_overlap
            self._spawn_child(child.concurrent, after=child if waits else None)

    def _missing(self, *, concurrent: bool) -> int:
        """Return how many children of a kind are lacking, beside those being started."""
        living = [it for it in self._children if it.concurrent == concurrent and not it.retiring]
        return (1 if concurrent else self._processes) - len(living) - self._starting(concurrent)

    def _starting(self, concurrent: bool) -> int:
        return len([task for task in self._tasks if task.get_name() == _task_name(concurrent)])

    def _begin(self, concurrent: bool) -> Configure:
        settings = self._settings
        tell_rss = bool(settings.child_memory_bytes_max)
        return Configure(
            concurrent, settings.slots, tell_rss, settings.job_log_bytes, settings.cancel_grace_ms
        )

    def _spawn_child(
        self,
        concurrent: bool,
        delay_s: float = 0.0,
        after: ChildProcess | None = None,
        wait_s_max: float | None = None,
    ) -> None:
        if self._stopping:
            return

        async def start() -> None:
            if delay_s:
                await asyncio.sleep(delay_s)
            if after is not None:
                with suppress(TimeoutError):
                    await asyncio.wait_for(after.over(), wait_s_max)
            if self._vacancy is not None and await self._vacancy.offer(concurrent=concurrent):
                return
            await self.edits.passed()
            if not self._stopping:
                await self._start_child(concurrent=concurrent)

        task = asyncio.create_task(start(), name=_task_name(concurrent))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _start_child(self, *, concurrent: bool) -> None:
        restarts = self._restarts
        index = self._free_index()
        self._starting_indexes.add(index)
        try:
            child = await self._launcher.start(concurrent=concurrent, index=index)
        finally:
            self._starting_indexes.discard(index)
        child.index = index
        self._children.append(child)
        if restarts != self._restarts:  # it may have been forked from the old application
            self._retire(child)

    def _free_index(self, lowest: int = 0) -> int:
        has_hook = self.application.has_process_hook
        holding = (child for child in self._children if has_hook or not child.retiring)
        used = self._starting_indexes | {child.index for child in holding}
        return min(set(range(lowest, lowest + len(used) + 1)) - used)

    def _notify_capacity(self) -> None:
        if self.owner is not None:
            self.owner.on_capacity()


def _as_if_killed(child: ChildProcess, held: HeldJob, outcome: Outcome) -> Outcome:
    """Return the outcome that counts for a job which may have outlived the time of its kill."""
    is_stalled = held.run in child.stalled
    cause = child.stalled.pop(held.run, "")
    if held.run in child.lingering:
        outcome = child.lingering.pop(held.run)
    elif held in child.doomed:
        cause = child.doomed[held]
    may_succeed = held.cancel_reason is not None or held not in child.doomed
    if not cause or (may_succeed and type(outcome) is Finished and type(held) is not HeldCall):
        return outcome
    if isinstance(held, HeldCall) and is_stalled:  # interrupted members would not be counted
        held.outcomes = {run: own for run, own in held.outcomes.items() if type(own) is Finished}
    text = _with_stack(outcome.log, child, held)
    return Failed(held.run, outcome.took_us, cause, log=text, is_lost=True)


def _has_failed(held: HeldJob, outcome: Outcome) -> bool | None:
    """Return whether an attempt has failed; None if it says nothing about its process."""
    if type(outcome) is Finished:
        if type(held) is HeldCall:
            return all(type(own) is Failed and own.again for own in held.outcomes.values())
        return False
    if held.flow is not None and held.flow.left.sleep is not None:
        return held.flow.left.sleep.failed_step is not None
    was_stopped = held.is_interrupted or held.cancel_reason is not None
    if type(outcome) is Failed and outcome.again and not was_stopped:
        return True
    return None


def _with_stack(text: str, child: ChildProcess, held: HeldJob) -> str:
    """Return a log that ends with where its job hung, unless logs are only stored encoded."""
    if not held.stack or child.application.covers_output:
        return text
    return f"{text}\nWhere it hung (most recent call last):\n{held.stack}".lstrip("\n")


def _task_name(concurrent: bool) -> str:
    return "start a host" if concurrent else "start a child"


add_old_names(__name__)
