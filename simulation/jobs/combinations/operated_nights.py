"""Nights of a bill and a report, with releases, pauses, bad uploads, deaths and repairs.

It runs in the test kit, where a month passes at once. Four rules hold:

- No job that has succeeded runs again, unless `again` or a changed input has asked for it.
  A job has succeeded once that is stored, so one whose worker dies before then runs again.
- A run that is done has the data of a plain loop, says what it lacked, or is listed as outdated.
- The doctor names a day that is stuck permanently, and nothing once all are done.
- A doubled upload shifts no later count. Only a stage without a timeout that has never had to wait
  cannot tell, and then the doctor warns.
"""

import contextlib
import re
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from datetime import date
from functools import partial
from random import Random

from coord.errors import Refused
from coord.workers.app.app import App
from coord.workers.doctor.run_health import read_run_health
from coord.workers.errors import NothingToRetry
from coord.workers.functions.context import Context, NoRetry
from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    RunDone,
    RunTime,
    Signal,
    Timeout,
    all_done,
)
from coord.workers.jobs.job import JobId
from coord.workers.jobs.states import State
from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage
from coord.workers.schedules.scheduler.intervals import FAILED, IntervalRecord
from coord.workers.testing.kit import Kit
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.stories import run_story
from simulation.jobs.doctor_rules import Expectation
from simulation.jobs.earlier_schedules import as_stored_earlier

_DAYS = (1, 2, 3)
_SHOPS = ("north", "south")
_FIRST = date(2026, 3, 1)
_LAST = _FIRST.replace(day=_DAYS[-1])
_ROUNDS_MAX = 8
_DEATHS_MAX = 4  # a job has five attempts
_CHANGES = ("add", "append", "remove", "rename scan", "rename send", "rename function")
_Work = tuple[str, int, str]  # what, day and shop


def run_operated(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`."""
    return run_story(seed, _Story(seed, show), f"{_FIRST}T00:00:00")


class _Story:
    """The application of a seed, the world in which its jobs act, and the operator.

    A "death" is a crash of the worker, and `cut_off` has the keys of the jobs that it held then. A
    "release" deploys a changed version of the bill's pipeline.
    """

    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        self.app = App()
        self.counts = Counter[str]()
        self.trace = list[str]()
        self._show = show
        self._rng = rng = Random(f"{seed}/operated")
        self._gate = rng.choice(("signals", "signals or time", "count"))
        self._awaited = rng.choice(("", "total"))
        self._fail_fast = rng.random() < 0.3
        self._changes: set[str] = set()
        breakable = [("send", day, shop) for day in _DAYS for shop in _SHOPS]
        breakable += [(what, day, "") for day in _DAYS for what in ("audit", "total")]
        self._broken = set(rng.sample(breakable, rng.randint(1, 3)))
        self._files: defaultdict[int, set[str]] = defaultdict(set)
        self._totals: dict[int, list[str]] = {}
        self._reports: dict[int, list[str] | None] = {}
        self._done: defaultdict[_Work, Counter[str]] = defaultdict(Counter)
        """How often each job has done some work."""
        self._asked: Counter[tuple[str, int]] = Counter()
        """How often each day of each schedule was asked to run again."""
        self._fate = fate = Random(f"{seed}/deaths")
        self._death_rate = fate.choice((0, 0.005, 0.015))
        self._timeout: Timeout = "6h" if self._gate != "count" or fate.random() < 0.5 else 0
        self._haste = haste = Random(f"{seed}/early uploads")
        self._is_early = self._gate == "count" and haste.random() < 0.6
        """Whether the first shop uploads before the run begins."""
        self._doubled: set[int] = set()
        self._paused: set[int] = set()
        self._incomplete: set[int] = set()
        """The days that were scanned before all their uploads had come."""
        self.cut_off: list[bytes] = []
        self._declare()

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write."""
        if self.counts["operated nights: deaths"] >= _DEATHS_MAX:
            return False
        if dies := self._fate.random() < self._death_rate * (8 if has_jobs else 1):
            self._note("the worker dies", "deaths")
        return dies

    def _declare(self) -> None:
        app = self.app

        @app.job(name="upload", queue="uploads")
        def upload(day: int, shop: str) -> None:
            self._files[day].add(shop)
            if self._gate != "count":
                app.schedules.signal("bill", shop, _FIRST.replace(day=day))

        self._enqueue_upload = upload.enqueue

        @app.job(name="scan")
        def scan(ctx: Context) -> list[str]:
            day = self._work(ctx, "scan")
            if len(self._files[day]) < len(_SHOPS):
                self._incomplete.add(day)
            return sorted(self._files[day])

        def send(ctx: Context, shop: str) -> str:
            self._work(ctx, "send", shop)
            return shop

        app.job(name="send")(send)
        app.job(name="mail")(send)

        @app.job(name="total")
        def total(ctx: Context, shops: list[str]) -> None:
            self._totals[self._work(ctx, "total")] = sorted(shops)

        @app.job(name="other")
        def other(ctx: Context, what: str) -> None:
            self._work(ctx, what)

        @app.job(name="report")
        def report(ctx: Context) -> None:
            self._reports[self._work(ctx, "report")] = self._totals.get(ctx.run.day.day)

    def _work(self, ctx: Context, what: str, shop: str = "") -> int:
        if (work := (what, ctx.run.day.day, shop)) in self._broken:
            raise NoRetry(f"{work} is broken")
        self._done[work][ctx.id] += 1
        self._note(f"  {work}")
        return ctx.run.day.day

    def _note(self, line: str, event: str = "") -> None:
        self.trace.append(line)
        self.counts.update([f"operated nights: {event}"] if event else [])
        if self._show:
            self._show(line)

    # --- releases and uploads -------------------------------------------------------------------

    def _release(self) -> None:
        def other(what: str, *after: str) -> Stage:
            return Stage(what, (JobTemplate("other", {"what": what}),), after=after)

        changes = self._changes
        signals = AllOf(tuple(map(Signal, _SHOPS)))
        scan = "look" if "rename scan" in changes else "scan"
        function = "mail" if "rename function" in changes else "send"
        send = "post" if "rename send" in changes else function
        gates: dict[str, Condition] = {
            "signals": signals,
            "signals or time": AnyOf((signals, RunTime("05:00"))),
            "count": all_done("uploads", len(_SHOPS)),
        }
        first = [other("check")] if "add" in changes else []
        before = tuple(stage.name for stage in first)
        gate = gates[self._gate]
        stages = (
            *first,
            Stage(
                scan, (JobTemplate("scan"),), after=before, gate=gate, gate_timeout=self._timeout
            ),
            Stage(send, for_each=ForEach(scan, JobTemplate(function), "shop")),
            Stage("total", collect=Collect((send,), JobTemplate("total"), "shops")),
            *([] if "remove" in changes else [other("audit", scan)]),
            *([other("archive", "total")] if "append" in changes else []),
        )
        bill = Pipeline("bill", stages, fail_fast=self._fail_fast)
        with as_stored_earlier():
            self.app.schedule("bill", "0 1 * * *", bill, overlap="queue_all", last_day=_LAST)

    def _maybe_release(self) -> None:
        if self._rng.random() < 0.4:
            self._changes ^= {change := self._rng.choice(_CHANGES)}
            self._note(f"release: {change}; {sorted(self._changes)}", f"releases that {change}")
            self._release()

    def _upload(self, day: int, *shops: str) -> None:
        for shop in shops:
            self._note(f"upload {day} {shop}")
            self._enqueue_upload(day, shop)

    def _night(self, kit: Kit, day: int) -> None:
        rng = self._rng
        shops = list(_SHOPS)
        late = []
        if day > 1 and rng.random() < 0.15:
            self._note(f"pause on day {day}", "pauses")
            self.app.schedules.pause("bill", until=_FIRST.replace(day=day + 1))
            self._paused.add(day)
        if (way := rng.random()) < 0.2 or (self._is_early and self._haste.random() < 0.25):
            self._doubled.add(day)
            shops.insert(0, shops[0])
            self._note("a doubled upload", "doubled uploads")
        elif way < 0.35 and self._gate != "count":  # a count cannot tell whose a late one is
            late = [shops.pop()]
            self._note("a late upload", "late uploads")
        if self._is_early:
            if day in self._doubled:
                self._note("before the run", f"counts doubled early, timeout {self._timeout}")
            self._upload(day, *shops[:-1])
            del shops[:-1]
        kit.advance(hours=2)
        self._upload(day, *shops[:2])
        if shops[2:] or rng.random() < 0.3:
            kit.run()
        self._upload(day, *shops[2:])
        self._maybe_release()
        kit.advance(hours=10)
        self._upload(day, *late)
        if rng.random() < 0.4:
            self._repair(kit)
        kit.advance(hours=12)

    # --- the operator ---------------------------------------------------------------------------

    def live(self, kit: Kit) -> None:
        """Run the nights, and repair them until all are done.

        Raises:
            Violation: a rule does not hold, or a night cannot be repaired.
        """
        self._note(f"{self._gate}, {self._awaited!r}, {self._fail_fast}, {sorted(self._broken)}")
        self._release()
        gate = RunDone("bill", self._awaited)
        report = Pipeline("report", (Stage("report", (JobTemplate("report"),), gate=gate),))
        self.app.schedule("report", "0 9 * * *", report, overlap="allow", last_day=_LAST)
        for day in _DAYS:
            self._night(kit, day)
        if self._rng.random() < 0.2:
            self._note("a month passes", "repairs after a month")
            kit.advance(days=31)
        for _ in range(_ROUNDS_MAX):
            self._maybe_release()
            if self._stuck():
                self._ask_doctor()
            if not self._repair(kit):
                break
        else:
            raise Violation(f"no repair helps: {self._days('bill')}")
        self._check()
        self._check_counts()
        self.counts["operated nights: jobs held at a death"] += len(self.cut_off)
        for name in ("bill", "report"):
            if outdated := self.app.schedules.plan_backfill(name, _FIRST, outdated=True):
                self._note(
                    f"redo {name}: {[scheduled_time.day for scheduled_time in outdated]}",
                    f"outdated {name}s",
                )
                self._asked.update((name, scheduled_time.day) for scheduled_time in outdated)
                self._broken.clear()
                self.app.schedules.start_backfill(name, _FIRST, outdated=True)
                kit.advance(minutes=1)
                self._check()
            if left := self.app.schedules.intervals(name, _FIRST, holes=True, outdated=True):
                raise Violation(f"{name} stays incomplete or outdated: {left}")
        self._ask_doctor()

    def _stuck(self) -> tuple[str, ...]:
        """Return the runs that are not done. After the last night, only a repair can help them."""
        runs = (*self._days(name) for name in ("bill", "report"))
        return tuple(
            f"pipeline {interval.id}"
            for interval in runs
            if interval.id and interval.state != "done"
        )

    def _ask_doctor(self) -> None:
        job_space = self.app.wait(self.app.store()).job_space
        expected = Expectation(self._stuck(), is_at_rest=True)
        self.counts[
            self.app.wait(expected.check(job_space.client, job_space.places, job_space.timer))
        ] += 1

    def _days(self, name: str) -> tuple[IntervalRecord, ...]:
        return self.app.schedules.intervals(name, _FIRST)

    def _repair(self, kit: Kit) -> bool:
        """Deal with each day that is not done, often twice; return whether there was any."""
        days = [interval for interval in self._days("bill") if interval.state != "done"]
        for day in days:
            ways = self._ways(kit, day)
            way = self._rng.choice(sorted(ways))
            if way != "give up":
                self._broken = {work for work in self._broken if work[1] != day.due.day}
            for is_repeated in (False, True)[: self._rng.choice((1, 2))]:
                self._note(f"{way} day {day.due.day}", "repeated commands" if is_repeated else way)
                try:
                    ways[way]()
                except Refused as error:
                    self._note(f"refused: {error}")
                    self._follow_advice(str(error))
                kit.advance(minutes=1)
        return bool(days)

    def _follow_advice(self, refusal: str) -> None:
        """Keep the work of a stage that looks replaced; the releases only rename its function."""
        for pipeline in re.findall(r"pipeline retry (\w+) --keep-replaced", refusal):
            self._note(f"keep the replaced stage of {pipeline}")
            with suppress(Refused):
                self.app.pipelines.retry(pipeline, keep_replaced=True)

    def _ways(self, kit: Kit, day: IntervalRecord) -> dict[str, Callable[[], object]]:
        """Return the commands with which an operator could repair a day, by name."""
        app = self.app
        due = day.due
        backfill = partial(app.schedules.start_backfill, "bill", _FIRST, failed=True, missing=True)
        ways: dict[str, Callable[[], object]] = {"backfill": backfill}
        if day.state == "missing":
            return ways | {"run": partial(self._run_day, due)}
        ways["run"] = partial(app.schedules.run, "bill", due=due)
        ways["pipeline retry"] = partial(app.pipelines.retry, str(day.id))
        dead = kit.jobs("default", State.DEAD)
        if own := [status.id for status in dead if status.job and str(day.id) in status.job.group]:
            ways["job retry"] = partial(app.jobs.replay, own[0])
            ways["give up"] = partial(app.pipelines.give_up, own[0], "it will not work")
        if day.state in FAILED:
            ways["again"] = partial(self._run_again, due, [status.id for status in dead])
        return ways

    def _run_day(self, due: date) -> None:
        """Repair a day, which coord refuses if it has succeeded."""
        with suppress(NothingToRetry):
            self.app.schedules.run("bill", due=due)

    def _run_again(self, due: date, dead: list[JobId]) -> None:
        """Rerun a day, and then tidy up by retrying what had died in it."""
        self.app.schedules.run("bill", due=due, again=True)
        self._asked["bill", due.day] += 1
        for job in dead:
            with contextlib.suppress(Refused):
                self.app.jobs.replay(job)

    # --- the rules ------------------------------------------------------------------------------

    def _check(self) -> None:
        for (what, day, shop), jobs in self._done.items():
            count = sum(max(runs - self._deaths_of(job), 0) for job, runs in jobs.items())
            if count > 1 + self._asked["report" if what == "report" else "bill", day]:
                raise Violation(f"{what} {shop} of day {day} has succeeded {count} times")
        for name in ("bill", "report"):
            outdated = {
                interval.due
                for interval in self.app.schedules.intervals(name, _FIRST, outdated=True)
            }
            for interval in self._days(name):
                if interval.state != "done":
                    raise Violation(f"{name} never ends: {interval}")
                if not (
                    interval.error
                    or interval.due in outdated
                    or self._is_right(name, interval.due.day)
                ):
                    raise Violation(
                        f"{name} of day {interval.due.day} is wrong, and does not say so"
                    )

    def _check_counts(self) -> None:
        # The uploads of a night without a run count for the next one.
        shifted = self._incomplete - self._doubled - {day + 1 for day in self._paused}
        if self._gate != "count" or not shifted:
            return
        if self._timeout or not self._is_early or _DAYS[0] not in self._doubled:
            raise Violation(f"the counts of the days {sorted(shifted)} were shifted")
        if not self.app.wait(read_run_health(self.app.wait(self.app.store()).job_space)).carried:
            raise Violation(f"the doctor does not warn of the shifted days {sorted(shifted)}")
        self._note("the doctor warns", "shifts that the doctor shows")

    def _deaths_of(self, job: str) -> int:
        return sum(key.endswith(JobId.parse(job).item.encode()) for key in self.cut_off)

    def _is_right(self, name: str, day: int) -> bool:
        if name == "report":
            return self._reports[day] == self._totals.get(day)
        is_sent = all(self._done["send", day, shop] for shop in _SHOPS)
        return is_sent and self._totals.get(day) == sorted(_SHOPS)
