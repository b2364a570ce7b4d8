"""An incremental load and a report on it, under outages, runs for the past, failures and edits.

What was covered is taken from the jobs as they run, not from the history that the product keeps.
"""

import asyncio
from collections import defaultdict
from datetime import timedelta
from itertools import pairwise
from random import Random

from coord.errors import Refused
from coord.workers.app.app import App
from coord.workers.errors import NotEnded
from coord.workers.flows.async_flow import AsyncFlow
from coord.workers.functions.context import Context, NoRetry
from coord.workers.gates.conditions import PipelineDone, RunDone
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.schedules.schedule import Every, Overlap, Schedule
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.nights import ATTEMPTS
from simulation.jobs.combinations.record import Record
from simulation.jobs.doctor_rules import Expectation

_EVERY_MS = 600
_LOAD_MS = 300
_BUSY_MS = 2_400  # for so long, loads fail and the user meddles
_PATIENCE_MS = 30_000


class Intervals:
    """The two schedules of a seed, what their jobs have done, and the user who repairs them."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._rng = rng = Random(f"{record.plan.seed}/intervals")
        # Without outages and edits, a load that is faster than its schedule must not skip either.
        self._is_edited = rng.random() < 0.5
        may_skip = not (record.plan.faults or self._is_edited)
        self._overlap = rng.choice((Overlap.SKIP, Overlap.QUEUE)) if may_skip else Overlap.QUEUE_ALL
        self._is_billed = Random(f"{record.plan.seed}/bills").random() < 0.5
        self._charges: defaultdict[int, set[str]] = defaultdict(set)
        self._is_broken = True
        self._started: dict[int, RunInfo] = {}
        self._loaded: list[RunInfo] = []
        self._reports: list[tuple[RunInfo, set[int]]] = []
        """Each report with the scheduled times that were loaded when it ran."""

    def __str__(self) -> str:
        return f"overlap of the load: {self._overlap.value}; edited: {self._is_edited}"

    def declare(self, app: App) -> None:
        """Declare the job functions in the application of one worker."""

        @app.job(name="load")
        async def load(ctx: Context) -> None:
            run = self._started[ctx.run.number] = ctx.run
            await asyncio.sleep(_LOAD_MS / 1000)
            if self._is_broken and Random(f"{self._record.plan.seed}/{run.number}").random() < 0.3:
                raise NoRetry("no file")
            self._loaded.append(run)

        @app.job(name="bill")
        async def bill(flow: AsyncFlow) -> None:
            async def charge() -> None:
                self._charges[flow.run.due_unix_ms].add(flow.key)

            await flow.step(charge)

        @app.job(name="report")
        async def report(ctx: Context) -> None:
            self._reports.append((ctx.run, {run.due_unix_ms for run in self._loaded}))

    @property
    def _too_early(self) -> list[str]:
        """The reports that ran before the loads of their interval.

        If an interval has no load, its report needs the last load before it.
        """
        regular = (run for run in self._started.values() if run.cause in ("due", "buffered"))
        due_times = sorted(run.due_unix_ms for run in regular)
        violations = []
        for report, loaded in self._reports:
            until = [due for due in due_times if due <= report.due_unix_ms]
            within = [due for due in until if due > report.previous_unix_ms]
            if not loaded or not loaded.issuperset(within or until[-1:]):
                violations.append(f"the report of {report} has run before its load")
        return violations

    async def live(self, store: ScheduleStore) -> None:
        """Let the schedules run, repair them, and check that the time is covered.

        Raises:
            Violation: it is not.
        """
        began = store.timer.now_unix_ms()
        await self._set_up(store)
        await store.start_backfill(
            "load",
            iso(began - self._rng.randint(1, 3) * _EVERY_MS),
            iso(began - 1),
            params={"region": "us"},
        )
        for _ in range(3):
            await asyncio.sleep(self._rng.uniform(0, _BUSY_MS / 2) / 1000)
            await self._meddle(store, began)
        self._is_broken = False
        ended = store.timer.now_unix_ms()
        await store.pause("report")
        await store.resume("load")
        while not await self._is_repaired(store, ended):
            if self._too_early or store.timer.now_unix_ms() > ended + _PATIENCE_MS:
                raise Violation(f"{self._too_early or await store.intervals('load')}")
            await asyncio.sleep(_EVERY_MS / 1000)
        self._check(began)
        reports = await store.runs("report")
        failed = tuple(f"pipeline {run.id}" for run in reports if self._has_no_load(run))
        self._record.expectations.append(Expectation(failed))

    async def _set_up(self, store: ScheduleStore) -> None:
        by_time = PipelineDone("load", within=timedelta(milliseconds=_EVERY_MS // 2))
        gate = RunDone("load") if self._is_edited or self._rng.random() < 0.3 else by_time
        rule = Every(interval_ms=_EVERY_MS)
        for name, settings in (
            ("load", {"overlap": self._overlap, "params": {"region": "eu"}}),
            ("report", {"overlap": Overlap.ALLOW}),
        ):
            jobs = (JobTemplate(name, attempts_max=ATTEMPTS),)
            stages = [Stage(name, jobs, gate=gate if name == "report" else None)]
            if name == "load" and self._is_billed:
                stages.append(Stage("bill", (JobTemplate("bill", attempts_max=ATTEMPTS),)))
            pipeline = Pipeline(name, tuple(stages))
            await store.set(Schedule.of_pipeline(name, pipeline, rule, **settings))

    async def _meddle(self, store: ScheduleStore, began_unix_ms: int) -> None:
        way = self._rng.random()
        counts = self._record.counts
        if self._is_edited and way < 0.4:
            await store.edit("load", every_ms=self._rng.choice((500, 700, 1_100)))
            counts["intervals: edits"] += 1
        elif self._is_edited and way < 0.7:
            await (store.pause if way < 0.6 else store.resume)("load")
        elif not self._is_edited:
            # Shortly before a scheduled time, where it is in the way.
            await asyncio.sleep((-store.timer.now_unix_ms() - 100) % _EVERY_MS / 1000)
            try:
                # `again` would ask for a second charge.
                due = iso(_past_due(began_unix_ms))
                await store.run("load", due=due, again=not self._is_billed)
                counts["intervals: runs for a past due time"] += 1
            except NotEnded:
                pass
            except Refused:
                if not self._charges.get(_past_due(began_unix_ms)):
                    raise
                counts["intervals: refused, as it was charged"] += 1

    async def _is_repaired(self, store: ScheduleStore, until_unix_ms: int) -> bool:
        """Backfill the failed intervals, but not the missing ones; tell whether all is done."""
        state = (await store.find("load")).state
        if state.skipped or state.missed:
            raise Violation(f"a due time has had no run: {state}")
        if await store.get_backfill("load") is not None:
            return False
        states = {
            interval.state for interval in await store.intervals("load", last=iso(until_unix_ms))
        }
        failed = [
            interval for interval in await store.intervals("load") if interval.state == "failed"
        ]
        if failed:
            self._record.expectations.append(
                Expectation(tuple(f"pipeline {run.id}" for run in failed))
            )
            due_times = await store.start_backfill("load", iso(failed[0].due_unix_ms), failed=True)
            self._record.counts["intervals: repaired"] += len(due_times)
        reports = {run.state for run in await store.runs("report") if not self._has_no_load(run)}
        return not failed and states <= {"done", "missing"} and reports <= {"done"}

    def _has_no_load(self, report: RunRecord) -> bool:
        """Tell whether a report rightly says that no load was due before it, after an edit."""
        regular = (run for run in self._started.values() if run.cause in ("due", "buffered"))
        is_before_all = all(report.due_unix_ms < run.due_unix_ms for run in regular)
        return self._is_edited and is_before_all and "did not exist" in report.error

    def _check(self, began_unix_ms: int) -> None:
        runs = [self._started[number] for number in sorted(self._started)]
        regular = [run for run in runs if run.cause in ("due", "buffered")]
        self._record.counts["intervals: covered"] += len(regular)
        self._record.counts["intervals: owed first"] += sum(run.cause == "buffered" for run in runs)
        for problem in self._too_early:
            raise Violation(problem)
        if regular and regular[0].previous_unix_ms > began_unix_ms + _EVERY_MS // 10:
            raise Violation(f"the intervals begin only with {regular[0]!r}")
        for earlier, later in pairwise(regular):
            if earlier.due_unix_ms != later.previous_unix_ms:
                raise Violation(f"the intervals do not join: {earlier!r} and {later!r}")
        for due, keys in self._charges.items():
            self._record.counts["intervals: charges"] += 1
            if len(keys) > 1:
                raise Violation(f"the interval up to {due} was charged {len(keys)} times")
        loaded = {
            (run.previous_unix_ms, run.due_unix_ms, run.params["region"]) for run in self._loaded
        }
        for run in runs[:-1]:  # the last may still be under way
            if (run.previous_unix_ms, run.due_unix_ms, run.params["region"]) not in loaded:
                raise Violation(f"{run!r} has failed, and was never made up for")


def _past_due(began_unix_ms: int) -> int:
    return (began_unix_ms // _EVERY_MS - 5) * _EVERY_MS
