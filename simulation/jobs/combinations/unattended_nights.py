"""Schedules with `covers` and `recompute`, compared with a plain sum of the uploaded files.

Daily totals feed a rolling, weekly, monthly or cumulative report. Uploads are late, corrected, bad
or missing, the clocks change, and the worker, which is also the steward, dies between two writes.
The only person approves results. These rules are checked:

- In the end, every result equals the plain sum, and no run is outdated or has failed.
- Only approved figures are published.
- No result is recomputed more often than its input was written.
- Every regular daily run starts on time.
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from zoneinfo import ZoneInfo

from coord.errors import Refused
from coord.workers.functions.context import Context, NoRetry
from coord.workers.gates.conditions import AllOf, AnyOf, Approval, RunDone, RunTime, all_done
from coord.workers.pipelines.building.pipeline_builder import PipelineBuilder
from coord.workers.testing.kit import Kit
from coord.workers.timetable.intervals import Cause
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.stories import SeededStory, run_story

# The clocks change on each of these Sundays, which also end a month.
_SUNDAYS = (
    (date(2024, 3, 31), "Europe/Berlin"),
    (date(2027, 10, 31), "Europe/Berlin"),
    (date(2024, 3, 31), "Asia/Beirut"),  # the day has no midnight
)
_REPORTS = {
    "previous 2 days": "0 4 * * *",
    "previous week": "0 4 * * MON",
    "previous month": "0 0 1 * *",
    "previous day": "0 4 * * *",  # a running balance, which also waits for its previous run
}
_SHOPS = ("north", "south")
_FATES = ("regular", "regular", "late", "corrected", "burst", "bad", "missing")
_DEATHS_MAX = 4  # a job has five attempts
_BAD = -1
_HOUR_S = 3600
_LATE_MS_MAX = 60_000


def run_unattended(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`."""
    story = _Story(seed, show)
    return run_story(seed, story, story.start.isoformat())


class _Story(SeededStory):
    """The application of a seed, its shops and its approver."""

    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        super().__init__("unattended", seed, show, death_rates=(0, 0.004, 0.01))
        sunday, self._zone = self._random.choice(_SUNDAYS)
        self._days = (sunday - timedelta(1), sunday)
        self.start = datetime.combine(self._days[0], time(12), ZoneInfo(self._zone))
        self._covers = self._random.choice(list(_REPORTS))
        self._is_balance = self._covers == "previous day"
        self._has_times = self._random.random() < 0.3
        self._has_approval = self._random.random() < 0.4
        self._has_deadline = self._random.random() < 0.6
        self._files: defaultdict[date, dict[str, int]] = defaultdict(dict)
        self._totals: dict[date, int] = {}
        self._approved: dict[date, int] = {}
        self._published: dict[date, int] = {}
        self._reports: dict[date, int] = {}
        self._uploads: Counter[date] = Counter()
        self._computations: defaultdict[tuple[str, date], set[str]] = defaultdict(set)
        self._violations: list[str] = []
        self._declare()

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write."""
        if self.counts["unattended nights: deaths"] >= _DEATHS_MAX:
            return False
        dies = self._deaths.random() < self._death_rate * (3 if has_jobs else 1)
        if dies:
            self._note("deaths")
        return dies

    def _note_computation(self, ctx: Context) -> None:
        day = ctx.run.period.last_day
        self._computations[ctx.run.schedule, day].add(str(ctx.id))
        self._note(f"{ctx.run.schedule}, {ctx.run.cause}", day)

    def _declare(self) -> None:
        @self.app.job(name="upload", queue="uploads", partition="{label}/{shop}", latest_wins=True)
        def upload(label: str, day: date, shop: str, sold: int) -> None:
            self._files[day][shop] = sold

        @self.app.job(name="deliver")
        def deliver(ctx: Context, label: str, day: date, shop: str, sold: int) -> None:
            ctx.spawn(upload.call(label, day, shop, sold))

        @self.app.job(name="total")
        def total(ctx: Context) -> int:
            self._note_computation(ctx)
            day = ctx.run.period.day
            if _BAD in self._files[day].values():
                raise NoRetry("a bad file")
            self._totals[day] = sum(self._files[day].values())
            return self._totals[day]

        @self.app.job(name="publish")
        def publish(ctx: Context, sold: int) -> None:
            day = ctx.run.period.day
            if self._has_approval and self._approved.get(day) != sold:
                self._violations.append(f"{sold} was published for {day} without approval")
            self._published[day] = sold

        @self.app.job(name="report")
        def report(ctx: Context) -> None:
            self._note_computation(ctx)
            period = ctx.run.period
            carried = self._reports.get(period.day - timedelta(1), 0) if self._is_balance else 0
            sold = sum(self._totals.get(day, 0) for day in period.days)
            self._reports[period.last_day] = carried + sold

    def _release(self) -> None:
        job = self.app.job_type
        complete = all_done("uploads", len(_SHOPS))
        uploaded = AnyOf((complete, RunTime("06:00"))) if self._has_deadline else complete
        night = PipelineBuilder("nightly")
        total = night.stage(job("total"), gate=uploaded, gate_timeout="6h")()
        if self._has_approval:
            night.stage(job("publish"), gate=Approval("release"))(total.result())
        else:
            night.stage(job("publish"))(total.result())
        inputs = [RunDone("nightly", stage=self._random.choice(("", "total")))]
        inputs += [RunDone("report")] if self._is_balance else []
        report = PipelineBuilder("report")
        report.stage(job("report"), gate=AllOf(tuple(inputs)), gate_timeout="7h")()
        for pipeline, line, covers in (
            (night.build(), "30 2 * * *", "previous day"),
            (report.build(), _REPORTS[self._covers], self._covers),
        ):
            self.app.schedule(
                pipeline.name,
                line,
                pipeline,
                zone=self._zone,
                overlap="queue_all",
                covers=covers,
                recompute="35d",
            )

    def _draw_uploads(self) -> list[tuple[int, date, str, int]]:
        """Return the second, day, shop and figure of each upload, in order."""
        uploads = []
        for number, day in enumerate(self._days):
            on_time = 24 * number * _HOUR_S
            for shop in _SHOPS:
                sold = self._random.randrange(1, 1000)
                # Few distinct hours, so that corrections meet each other and the regular runs.
                hour = self._random.choice((17, 25, 39, 41, 49, 49)[2 * number :])
                later = hour * _HOUR_S + self._random.choice((0, 30, 60, 65, 90))
                versions = {
                    "regular": [(on_time, sold)],
                    "late": [(later, sold)],
                    "corrected": [(on_time, sold), (later, sold + 1000)],
                    "burst": [(on_time, sold), (later, sold + 1000), (later + 20, sold + 2000)],
                    "bad": [(self._random.choice((on_time, later - 300)), _BAD), (later, sold)],
                    "missing": [] if self._has_deadline else [(later, sold)],
                }[self._random.choice(_FATES)]
                uploads += [(second, day, shop, figure) for second, figure in versions]
        return sorted(uploads)

    def live(self, kit: Kit) -> None:
        """Play both nights, and compare the results with the last files that the shops sent."""
        self._release()
        sent: dict[date, dict[str, int]] = {day: {} for day in self._days}
        for second, day, shop, sold in self._draw_uploads():
            moment = datetime.combine(day, time(23, 45), ZoneInfo(self._zone))
            label = moment.isoformat() if self._has_times else str(day)
            self.app.job_type("deliver").options(delay=second).enqueue(label, day, shop, sold)
            self._note("uploads", day, shop, sold, f"after {timedelta(seconds=second)}")
            self._uploads[day] += 1
            sent[day][shop] = sold
        # Each call of the kit starts a new steward, whose first check would hide a missed event.
        if self._has_approval:
            visit_s = self._random.choice((24, 25, 41, 48, 49)) * _HOUR_S + 70
            for seconds in (visit_s, 50 * _HOUR_S - visit_s):
                kit.advance(seconds=seconds)
                self._approve()
        kit.advance(hours=1 if self._has_approval else 50)
        self._check_results({day: sum(files.values()) for day, files in sent.items()})
        self._check_runs()

    def _approve(self) -> None:
        for day, total in self._totals.items():
            with suppress(Refused):  # it is outdated, or is not waiting
                self.app.schedules.signal("nightly", "release", due=day + timedelta(1))
                self._approved[day] = total
                self._note("approvals", day)

    def _check_results(self, sums: dict[date, int]) -> None:
        if self._violations:
            raise Violation(self._violations[0])
        if self._published != sums:
            raise Violation(f"nightly has published {self._published} instead of {sums}")
        saturday, sunday = self._days
        expected = {sunday: sums[saturday] + sums[sunday]}
        if "day" in self._covers:
            expected[saturday] = sums[saturday]
        if self._reports != expected:
            raise Violation(f"report has {self._reports} instead of {expected}")

    def _check_runs(self) -> None:
        for name in ("nightly", "report"):
            if left := self.app.schedules.intervals(name, holes=True, outdated=True):
                raise Violation(f"{name} is still incomplete or outdated: {left}")
        for run in self.app.schedules.runs("nightly"):
            is_late = run.fired_unix_ms > run.due_unix_ms + _LATE_MS_MAX
            if is_late and run.cause is not Cause.RECOMPUTE:
                raise Violation(f"a regular run was held up: {run}")
        totals = {day: len(self._computations["nightly", day]) for day in self._days}
        for day in self._days:
            reports = len(self._computations["report", day])
            inputs = sum(count for other, count in totals.items() if other <= day)
            if totals[day] > self._uploads[day] + 1 or reports > inputs:
                raise Violation(f"{day} was computed too often: {dict(self._computations)}")
