"""An operator approves, rejects, cancels, repairs and backfills while corrections arrive.

These rules are checked:

- In the end, each published result equals a plain sum, or the doctor reports its day.
- Only approved figures are published, and a replaced run is approved only with `allow_outdated`.
- A day that was only approved and rejected never publishes the same figure twice in a row.
"""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from datetime import date

from msgspec.structs import replace

from coord.doctor.finding import Finding
from coord.errors import Refused
from coord.workers.doctor.facts import find_facts
from coord.workers.doctor.findings import findings
from coord.workers.functions.context import Context, NoRetry, Retry
from coord.workers.gates.conditions import Approval, RunDone, all_done
from coord.workers.jobs.states import State
from coord.workers.pipelines.building.pipeline_builder import PipelineBuilder
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.testing.kit import Kit
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.stories import SeededStory, run_story

_DAYS = (date(2026, 3, 1), date(2026, 3, 2))
_SHOPS = ("north", "south")
_ACTIONS = 14
_PAUSES_S = (0, 0, 20, 150, 150, 400)
_DEATHS_MAX = 2
_BUG = 1000  # the first release adds this to each total


def run_reviewed(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`."""
    return run_story(seed, _Story(seed, show), "2026-03-03T12:00:00Z")


class _Story(SeededStory):
    """The application of a seed, its shops and its operator."""

    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        super().__init__("reviewed", seed, show, death_rates=(0, 0, 0.004))
        self._has_versions = self._random.random() < 0.7
        self._awaited_stage = self._random.choice(("", "", "total"))
        # In other stories, nearly every day is disturbed, which excuses a repeated publication.
        self._only_reviews = seed % 5 == 2
        self._has_bug = self._random.random() < 0.3 and not self._only_reviews
        self._files: defaultdict[date, dict[str, int]] = defaultdict(dict)
        self._totals: dict[date, int] = {}
        self._published: dict[date, int] = {}
        self._copies: dict[date, int] = {}
        self._approved: set[tuple[date, object]] = set()
        self._disturbed: set[date] = set()  # by anything other than approvals and rejections
        self._errors: dict[tuple[str, date], Exception] = {}
        self._violations: list[str] = []
        self._declare()

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write."""
        may_die = self.counts["reviewed nights: deaths"] < _DEATHS_MAX
        dies = may_die and self._deaths.random() < self._death_rate
        if dies:
            self._note("deaths")
            self._disturbed.update(_DAYS)
        return dies

    def _start_job(self, ctx: Context) -> date:
        if error := self._errors.pop((ctx.name, ctx.run.day), None):
            raise error
        return ctx.run.day

    def _declare(self) -> None:
        @self.app.job(name="upload", queue="uploads", partition="{day}/{shop}", latest_wins=True)
        def upload(ctx: Context, day: date, shop: str, sold: int) -> None:
            self._files[day][shop] = sold
            if self._has_versions:
                ctx.data_version(str(sold))

        @self.app.job(name="total")
        def total(ctx: Context) -> int:
            day = self._start_job(ctx)
            self._totals[day] = sum(self._files[day].values()) + _BUG * self._has_bug
            self._note("totals", day, self._totals[day], f"in run {ctx.run.number}")
            if self._has_versions:
                ctx.data_version(str(self._totals[day]))
            return self._totals[day]

        @self.app.job(name="publish")
        def publish(ctx: Context, sold: int) -> None:
            day = self._start_job(ctx)
            self._note("publications", day, sold, f"in run {ctx.run.number}")
            if (day, sold) not in self._approved:
                self._violations.append(f"{sold} was published for {day} without approval")
            is_repeated = self._has_versions and self._published.get(day) == sold
            if is_repeated and day not in self._disturbed:
                self._violations.append(f"{sold} was published again for {day}")
            self._published[day] = sold

        @self.app.job(name="tidy")
        def tidy() -> None: ...

        @self.app.job(name="copy")
        def copy(ctx: Context) -> None:
            figures = self._totals if self._awaited_stage else self._published
            if ctx.run.day in figures:
                self._copies[ctx.run.day] = figures[ctx.run.day]
                self._note("copies", ctx.run.day, figures[ctx.run.day])

    def _release(self) -> None:
        job = self.app.job_type
        night = PipelineBuilder("nightly")
        total = night.stage(job("total"), gate=all_done("uploads", len(_SHOPS)))()
        published = night.stage(job("publish"), gate=Approval("release"))(total.result())
        night.stage(job("tidy"), after=published, when="always", removes=())()
        report = PipelineBuilder("report")
        report.stage(job("copy"), gate=RunDone("nightly", stage=self._awaited_stage))()
        recompute = "35d" if self._random.random() < 0.85 else 0
        nightly = replace(night.build(), fail_fast=self._random.random() < 0.3)
        for pipeline in (nightly, report.build()):
            self.app.schedule(
                pipeline.name, "0 9 1,2 3 *", pipeline, covers="same day", recompute=recompute
            )

    def live(self, kit: Kit) -> None:
        """Play the story, and raise Violation if a rule is broken."""
        self._release()
        for day in _DAYS:
            for shop in _SHOPS:
                self.app.job_type("upload").enqueue(day, shop, 1)
            for name in ("nightly", "report"):
                self.app.schedules.run(name, due=day, overlap=True)
        kit.advance(minutes=2)
        weights = {self._correct: 8, self._approve: 7, self._reject: 3}
        if not self._only_reviews:
            others = (self._cancel, self._repair, self._restart, self._backfill, self._break_job)
            weights |= dict.fromkeys(others, 1)
        fix_at = self._random.randrange(_ACTIONS)
        for number in range(_ACTIONS):
            if number == fix_at and self._has_bug:
                self._fix_bug()
            (action,) = self._random.choices(list(weights), list(weights.values()))
            with suppress(Refused):
                action(self._random.choice(_DAYS[:1] * 2 + _DAYS))
            kit.advance(seconds=self._random.choice(_PAUSES_S))
        self._errors.clear()
        kit.advance(minutes=12)
        while self._approve_waiting():
            kit.advance(minutes=6)
        self._check()
        kit.jobs(state=State.DEAD)  # they are expected

    def _list_runs(self, day: date) -> list[RunRecord]:
        return [run for run in self.app.schedules.runs("nightly") if run.due.date() == day]

    def _choose_run(self, day: date) -> RunRecord:
        """Choose one of a day's unfinished runs, or else any of its runs."""
        runs = self._list_runs(day)
        return self._random.choice([run for run in runs if not run.has_ended] or runs)

    def _correct(self, day: date) -> None:
        shop = self._random.choice(_SHOPS)
        sold = self._random.choice((1, 1, 2, 3))  # few values, so that many are reverted
        self.app.job_type("upload").enqueue(day, shop, sold)
        self._note("corrections", day, shop, sold)

    def _approve(self, day: date) -> None:
        self._approve_run(day, self._choose_run(day).id, is_forced=self._random.random() < 0.1)

    def _approve_run(self, day: date, pipeline: str, *, is_forced: bool = False) -> None:
        figures = list(self.app.pipelines.results(pipeline, "total"))
        self.app.pipelines.signal(pipeline, "release", allow_outdated=is_forced)
        self._approved.update((day, figure) for figure in figures)
        self._note("forced approvals" if is_forced else "approvals", day, pipeline, figures)
        current = next(run for run in reversed(self._list_runs(day)) if not run.unchanged_at)
        if current.id != pipeline and not is_forced:
            raise Violation(f"{pipeline} was approved although {current.id} has replaced it")

    def _approve_waiting(self) -> bool:
        """Approve every run that asks for it and may be approved; return whether there was one."""
        count = self.counts["reviewed nights: approvals"]
        for pipeline, run in self.app.pipelines.list():
            if run.info and run.schedule == "nightly" and not run.stages["publish"].opened_unix_ms:
                with suppress(Refused):
                    self._approve_run(run.info.day, pipeline)
        return count < self.counts["reviewed nights: approvals"]

    def _reject(self, day: date) -> None:
        run = self._choose_run(day)
        self.app.pipelines.reject(run.id, "release", "the figures look wrong")
        self._note("rejections", day, run.id)

    def _cancel(self, day: date) -> None:
        # coord cannot know that a run was started to replace the output of a bug.
        if self._published.get(day, 0) < _BUG and self._copies.get(day, 0) < _BUG:
            run = self._choose_run(day)
            self.app.pipelines.cancel(run.id)
            self._note_disturbance("cancellations", day, run.id)

    def _repair(self, day: date) -> None:
        self._note_disturbance("repairs", day)
        if self._random.random() < 0.5:
            self.app.schedules.run("nightly", due=day, overlap=True)
        else:
            self.app.schedules.backfill_outdated("nightly", _DAYS[0])
            self._disturbed.update(_DAYS)

    def _restart(self, day: date) -> None:
        run = self._random.choice(self._list_runs(day))
        stage = self._random.choice(("total", "publish"))
        is_forced = self._random.random() < 0.2
        self.app.pipelines.retry(run.id, stage, again=True, overlap=True, allow_outdated=is_forced)
        self._note_disturbance("forced restarts" if is_forced else "restarts", day, run.id, stage)

    def _backfill(self, day: date) -> None:
        self.app.schedules.start_backfill("nightly", day, day, again=True)
        self._note_disturbance("backfills", day)

    def _break_job(self, day: date) -> None:
        name = self._random.choice(("total", "publish"))
        self._errors[name, day] = self._random.choice((NoRetry("broken"), Retry(after="5m")))
        self._note_disturbance("failures", day, name, repr(self._errors[name, day]))

    def _fix_bug(self) -> None:
        self._has_bug = False
        for day in _DAYS:
            self.app.schedules.run("nightly", due=day, again=True, overlap=True)
            self._note_disturbance("reruns after a fix", day)

    def _note_disturbance(self, event: str, day: date, *details: object) -> None:
        self._disturbed.add(day)
        self._note(event, day, *details)

    async def _read_findings(self) -> list[Finding]:
        return findings(await find_facts(await self.app.store()))

    def _find_reported_days(self) -> dict[str, set[date]]:
        """Return by schedule the days that the doctor names, or counts among outdated runs."""
        days = defaultdict[str, set[date]](set)
        for finding in self.app.wait(self._read_findings()):
            kind = finding.subject.kind
            name = finding.subject.name
            if kind == "pipeline" and self.app.pipelines.explain(name).replaced_by:
                continue  # it says nothing about the current results of its day
            if kind in ("schedule", "pipeline"):
                self._note("findings", finding.about, finding.text)
                schedule = name if kind == "schedule" else self.app.pipelines.status(name).schedule
                days[schedule] |= {day for day in _DAYS if f" of {day}" in finding.text}
            if finding.problem == "outdated":
                records = self.app.schedules.intervals(name, _DAYS[0], outdated=True)
                days[name] |= {record.due.date() for record in records}
        return days

    def _check(self) -> None:
        if self._violations:
            raise Violation(self._violations[0])
        reported = self._find_reported_days()
        for name, results, reported_days in (
            ("publication", self._published, reported["nightly"]),
            ("copy", self._copies, reported["nightly"] | reported["report"]),
        ):
            for day, figure in results.items():
                expected = sum(self._files[day].values())
                if figure != expected and day not in reported_days:
                    raise Violation(f"the {name} of {day} is {figure}, not {expected}, unreported")
                self._note("right results" if figure == expected else "reported results")
