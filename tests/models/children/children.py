"""Child processes that exist only in the model. They know why each attempt has failed."""

import asyncio

from coord.process.echo import Echo
from coord.workers.child_protocol import (
    AskIdle,
    Failed,
    Finished,
    Idle,
    Interrupt,
    Loaded,
    Recall,
    Recalled,
    RunJob,
    Started,
    Stopped,
)
from coord.workers.errors import AppNotLoaded
from coord.workers.jobs.fleet.functions import Batching, Parameters
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.held_call import jobs_of
from simulation.cluster.virtual_loop import pause
from tests.models.children.scenarios import NEW_CODE

IMPOSSIBLE_PID = 1 << 30  # above that of any real process, because the pool signals its children
IMPORT_S = 0.4
MODEL_S = 12.0
JOB_S = 0.05
SLOW_JOB_S = 30.0
BACKGROUND_S = 900.0  # how long the work lasts that a slow job may leave running
DATABASE_DOWN = "psycopg.OperationalError: connection failed: Connection refused"
MISSING_MODULE = "ModuleNotFoundError: No module named 'missing'"
ERRORS = {
    "input": "ValueError: not a number",
    "chance": "TimeoutError: the provider was slow",
    "outage": DATABASE_DOWN,
    "broken": "psycopg.InterfaceError: the connection is closed",
    "no folder": "FileNotFoundError: scratch",
    "locked": "BlockingIOError: [Errno 11] Resource temporarily unavailable",
}


class Machine:
    """What the children of one worker share."""

    def __init__(self, world, pool):
        self.world = world
        self.pool = pool
        self.children = []
        self.holder = None
        self.has_folder = False

    async def start_child(self, *, concurrent, index=0, is_candidate=False):
        child = ModelChild(self, index, concurrent=concurrent, is_candidate=is_candidate)
        self.children.append(child)
        self.world.on_launch(sum(other.pid is not None for other in self.children))
        return child

    async def check_import(self):
        await pause(IMPORT_S)
        if self.world.is_release_broken:
            raise AppNotLoaded(self.world.disguise(MISSING_MODULE))

    def try_lock(self, child):
        if self.holder is None or self.holder.pid is None:
            self.holder = child
        return self.holder is child


class ModelChild(ChildProcess):
    """Answers the pool as a process would, by the scenario of its world."""

    def __init__(self, machine, index, **options):
        super().__init__(machine.pool, Echo(), **options)
        self.machine = machine
        self.world = machine.world
        self.scenario = machine.world.scenario
        self.loop = asyncio.get_running_loop()
        self.number = len(machine.children) + 1
        self.device = index
        self.born_s = self.loop.time()
        self.is_poisoned = False
        self.is_in_hook = False
        self.runs = []
        self.works_until_s = 0.0
        self.loop.call_later(IMPORT_S, self._enter_hook)

    @property
    def pid(self):
        return None if self._over.done() else IMPOSSIBLE_PID + self.number

    def _enter_hook(self):
        if self.pid is None:
            return
        if self.world.is_release_broken:
            self._refuse(MISSING_MODULE)
        elif error := self._find_hook_error():
            self._refuse(f"its hook around_process failed: {error}")
        else:
            self.machine.has_folder = True
            self.is_in_hook = True
            self.loop.call_later(MODEL_S if self.scenario.hook == "model" else 0, self._report)

    def _find_hook_error(self):
        hook = self.scenario.hook
        others = [child for child in self.machine.children if child.pid and child is not self]
        if hook in ("database", "lock") and self.world.is_database_down:
            return DATABASE_DOWN
        if hook in ("lock", "licence") and not self.machine.try_lock(self):
            return ERRORS["locked"] if hook == "lock" else "RuntimeError: no seat"
        assert hook != "gpu" or all(other.device != self.device for other in others)
        return ""

    def _refuse(self, why):
        self.not_loaded = self.world.disguise(why)
        self._end(self.not_loaded)

    def _report(self):
        if self.pid is not None:
            self.world.on_ready()
            locations = self.scenario.locations
            if self.scenario.fault == NEW_CODE and self.world.follows_fault(self.born_s):
                locations["renamed"] = locations.pop("work")
            self._take(
                Loaded(
                    locations,
                    dict.fromkeys(locations, Parameters(extra=True)),
                    batches={"work": Batching(4, 300)} if self.scenario.kind == "batch" else {},
                    has_process_hook=self.scenario.hook not in ("none", "lazy-lock"),
                    uses_index=self.scenario.hook == "gpu",
                )
            )

    def send(self, messages):
        for message in messages:
            if isinstance(message, RunJob):
                self.runs.append(message.run)
                if self.concurrent or len(self.runs) == 1:
                    self.loop.call_soon(self._start, message.run)
            elif isinstance(message, Recall) and not self.concurrent and self.runs[1:]:
                self.loop.call_soon(self._take, Recalled(tuple(self.runs[1:])))
                del self.runs[1:]
            elif isinstance(message, Interrupt):
                self.loop.call_soon(self._stop, message.run)
            elif isinstance(message, AskIdle) and self.loop.time() >= self.works_until_s:
                self.loop.call_later(JOB_S, self._take, Idle())

    def _stop(self, run):
        self.runs.remove(run)
        self.world.on_interruption(self.assigned[run])
        self._on_outcomes([Stopped(run, 1)])
        self.retire()

    def _start(self, run):
        if run not in self.assigned:
            return
        held = self.assigned[run]
        if held.job.name not in self.functions:
            self._finish(run, [Failed(run, 0, "no such function", again=False, is_misfit=True)])
            return
        for member in jobs_of(held):
            self.world.on_call(member, self.index)
            if member.job.metered:
                self._take(Started(member.run))
        if not held.job.args.get("is_endless"):
            is_slow = held.job.args.get("is_slow") and held.attempt == 1
            self.loop.call_later(SLOW_JOB_S if is_slow else JOB_S, self._answer, run)

    def _answer(self, run):
        if run not in self.assigned:
            return
        held = self.assigned[run]
        members = jobs_of(held)
        why = self._find_failure(held.job.name, members)
        for member in members:
            self.world.on_answer(member, why)
        took_us = int(JOB_S * 1e6)
        if why:
            self._finish(run, [Failed(run, took_us, self.world.disguise(ERRORS[why]))])
        else:
            runs = dict.fromkeys([*(member.run for member in members), run])
            if held.job.args.get("leaves_work"):
                self.works_until_s = self.loop.time() + BACKGROUND_S
            self._finish(run, [Finished(number, took_us) for number in runs])

    def _finish(self, run, outcomes):
        self.runs.remove(run)
        if self.runs and not self.concurrent:
            self.loop.call_soon(self._start, self.runs[0])
        self._on_outcomes(outcomes)
        if self.retiring:
            self.retire()

    def _find_failure(self, function, members):
        """Return why an attempt fails here and now; "" if it succeeds."""
        world = self.world
        fault = self.scenario.fault
        if self.scenario.hook == "scratch" and not self.machine.has_folder:
            return "no folder"
        if function == "other":
            return ""
        if self.scenario.hook == "lazy-lock" and not self.machine.try_lock(self):
            return "locked"
        if any(member.job.args.get("is_bad") for member in members):
            return "input"
        if world.is_database_down:
            self.is_poisoned = fault == "poison"
            return "outage"
        has_expired = fault.endswith(("expired", "restart")) and world.predates_fault(self.born_s)
        if has_expired or self.is_poisoned:
            return "broken"
        return "chance" if fault == "flaky" and world.is_unlucky(members[0]) else ""

    def retire(self):
        self.retiring = True
        if not self.assigned:
            self.loop.call_later(JOB_S, self._clean_up)

    def _clean_up(self):
        if self.pid is not None:
            self.machine.has_folder = False
            self.is_in_hook = False
            self._end("child process exited with code 0")

    def kill(self, reason):
        self.retiring = True
        self.killed_for = self.killed_for or reason
        self.loop.call_soon(self._end, reason)

    terminate = kill

    def watch_loop(self, now_s):
        """The model has no event loop that could block."""

    def _end(self, cause):
        if self._over.done():
            return
        self.retiring = True
        self.cause_of_death = cause
        self._imported.set()
        self._over.set_result(None)
        jobs = list(self.assigned.values())
        self.assigned.clear()
        self.world.on_exit(has_skipped_cleanup=self.is_in_hook)
        if not self.is_candidate:
            self._owner.on_died(self, jobs, cause)
