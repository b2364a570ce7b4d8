"""A year of daily, weekly, monthly and seven-day totals that nobody repairs.

About 20 shops upload a file each day, and 5 % of the uploads are irregular. Each month, a release
restarts the worker, and opens or closes shops. On working days, a person approves the monthly
statements and replaces bad files. The database is sometimes down for ten minutes. The real store,
steward and worker run in virtual time.
"""

import logging
from collections import Counter, defaultdict
from datetime import UTC, date, datetime, time, timedelta
from itertools import groupby
from random import Random
from typing import NamedTuple

import click

from coord.errors import Refused
from coord.workers import (
    AnyOf,
    App,
    Approval,
    Backoff,
    Context,
    Kit,
    NoRetry,
    PipelineBuilder,
    RunDone,
    RunTime,
    State,
    all_done,
)

FIRST_DAY = date(2026, 1, 1)
ZONE = "Europe/Berlin"
IRREGULARITIES = (
    "late",
    "corrected",
    "duplicate",
    "bad",
    "missing",
    "early",
    "retried",
    "reverted",
    "reformatted",
)
OUTAGES_PER_HOUR = 0.03
OUTAGE_MS = 600_000
OUTAGE_STARTS_MS = (0, 900_000, 1_230_000)  # hit the regular runs, uploads, or recomputations
HOUR_MS = 3_600_000
NEEDLESS = "for unchanged data"
LATE_DAYS_MAX = 14
BAD = -1
FAILS_FOR_HOURS = -2
SCHEDULES = {  # the rule, the period, and the first run whose period starts in the year
    "daily": ("0 4 * * *", "previous day", date(2026, 1, 2)),
    "weekly": ("0 5 * * mon", "previous week", date(2026, 1, 12)),
    "monthly": ("0 5 3 * *", "previous month", date(2026, 2, 3)),
    "seven-day": ("0 5 * * *", "previous 7 days", date(2026, 1, 8)),
}

type Result = tuple[str, tuple[date, ...]]
"""The name of a schedule, and the dates that one of its runs covers."""


class Arrival(NamedTuple):
    """A successful upload."""

    unix_ms: int
    is_new_figure: bool
    is_new_file: bool
    was_retried: bool


class Year:
    """The application, its shops and the person."""

    def __init__(self, seed: int, shops: int, irregular_share: float) -> None:
        self.app = App()
        self.kit = Kit(self.app, check_failures=False, start=f"{FIRST_DAY}T12:00:00Z")
        self.events: Counter[str] = Counter()
        self.published: dict[Result, int] = {}
        self.computed_unix_ms: defaultdict[Result, list[int]] = defaultdict(list)
        self._random = Random(seed)
        self._irregular_share = irregular_share
        self._shops = list(range(shops))
        self._true_sales: defaultdict[date, dict[int, int]] = defaultdict(dict)
        self._files: defaultdict[date, dict[int, int]] = defaultdict(dict)
        self._arrivals: defaultdict[date, list[Arrival]] = defaultdict(list)
        self._seed = seed
        self._layouts: dict[tuple[date, int], int] = {}
        self._since_mail: defaultdict[Result, list[int | None]] = defaultdict(list)
        """The totals that were computed since the last mail, with None for a failed attempt."""
        self._approved: dict[date, int] = {}
        self._replaced: set[str] = set()
        self._declare_uploads()
        self._declare_totals()

    def _is_down(self) -> bool:
        hour, offset_ms = divmod(self.kit.now_unix_ms, HOUR_MS)
        draw = Random(f"{self._seed}/{hour}")
        has_outage = draw.random() < OUTAGES_PER_HOUR
        is_down = has_outage and 0 <= offset_ms - draw.choice(OUTAGE_STARTS_MS) < OUTAGE_MS
        self.events["attempts during an outage"] += is_down
        return is_down

    def _count_repetition(self, action: str, result: Result, sold: int) -> None:
        """Count an action for the figure that was last mailed, by what has happened since."""
        if self.published.get(result) != sold:
            return
        reason = "after a failed attempt" if None in self._since_mail[result] else NEEDLESS
        self.events[f"{action} again {reason}"] += 1

    def _declare_uploads(self) -> None:
        @self.app.job(
            name="upload",
            queue="uploads",
            partition="{day}/{shop}",
            latest_wins=True,
            backoff=Backoff(base=3600, max=3600),
        )
        def upload(ctx: Context, day: date, shop: int, sold: int, layout: int = 0) -> None:
            if sold == BAD:
                raise NoRetry("a bad file")
            if (sold == FAILS_FOR_HOURS and ctx.attempt < 5) or self._is_down():
                raise ConnectionError
            is_new_figure = self._files[day].get(shop) != sold
            is_new_file = is_new_figure or self._layouts[day, shop] != layout
            self._arrivals[day].append(
                Arrival(self.kit.now_unix_ms, is_new_figure, is_new_file, ctx.attempt > 1)
            )
            self._files[day][shop] = sold
            self._layouts[day, shop] = layout
            ctx.data_version(f"{sold}/{layout}")

        @self.app.job(name="send")
        def send(ctx: Context, day: date, files: list[tuple[int, int, int]]) -> None:
            for shop, sold, layout in files:
                ctx.spawn(upload.call(day, shop, sold, layout))

    def _declare_totals(self) -> None:
        @self.app.job(name="total", retry_for="6h")
        def total(ctx: Context, release: int) -> int:
            period = ctx.run.period
            result = ctx.run.schedule, period.days
            if self._is_down():
                self._since_mail[result].append(None)
                raise ConnectionError
            if ctx.run.schedule == "daily":
                sold = sum(self._files[period.day].values())
            else:
                sold = sum(self.published["daily", (day,)] for day in period.days)
            self.computed_unix_ms[result].append(self.kit.now_unix_ms)
            self._since_mail[result].append(sold)
            ctx.data_version(str(sold))
            return sold

        @self.app.job(name="publish", retry_for="6h")
        def publish(ctx: Context, sold: int) -> None:
            if self._is_down():
                raise ConnectionError
            if ctx.run.schedule == "monthly" and self._approved.get(ctx.run.day) != sold:
                self.events["published without approval"] += 1
            result = ctx.run.schedule, ctx.run.period.days
            self._count_repetition("mailed", result, sold)
            self._since_mail[result].clear()
            self.published[result] = sold
            self.events["mails"] += 1

        @self.app.job(name="person")
        def person() -> None:
            actions = Counter({"approvals": self._approve(), "bad files fixed": self._fix_files()})
            self.events += actions
            self.events["working days"] += 1
            self.events["working days with an action"] += bool(actions.total())

    def _approve(self) -> int:
        pipelines = self.app.pipelines
        count = 0
        for pipeline, run in pipelines.list():
            if run.info and pipelines.explain(pipeline).stage("publish").signals:
                (self._approved[run.info.day],) = pipelines.results(pipeline, "total")
                try:
                    pipelines.signal(pipeline, "release")
                except Refused:  # an outage has delayed the recomputation of a day
                    continue
                result = run.schedule, run.info.period.days
                self._count_repetition("approved", result, self._approved[run.info.day])
                count += 1
        return count

    def _fix_files(self) -> int:
        dead = self.app.jobs.list("uploads", State.DEAD, 1_000).jobs
        bad = {
            status.id: status.args
            for status in dead
            if status.args and status.id not in self._replaced
        }
        for args in bad.values():
            day = date.fromisoformat(str(args["day"]))
            shop = int(str(args["shop"]))
            self.app.job_type("upload").enqueue(day, shop, self._true_sales[day][shop])
        self._replaced.update(bad)
        return len(bad)

    def _release(self, month: int, last_day: date) -> None:
        if month % 3 != 1:
            self._shops.append(max(self._shops) + 1)
        if month % 3 != 2 and month > 1:
            del self._shops[0]
        all_shops = AnyOf((all_done("uploads", len(self._shops)), RunTime("06:00")))
        for name, (rule, covers, first_run) in SCHEDULES.items():
            builder = PipelineBuilder(name)
            gate = all_shops if name == "daily" else RunDone("daily")
            total = builder.stage(self.app.job_type("total"), gate=gate)(month)
            approval = Approval("release") if name == "monthly" else None
            builder.stage(self.app.job_type("publish"), gate=approval)(total.result())
            self.app.schedule(
                name,
                rule,
                builder.build(),
                zone=ZONE,
                overlap="queue_all",
                covers=covers,
                recompute="35d",
                first_day=first_run,
                last_day=last_day + timedelta(3 if approval else 1),
            )

    def _plan_uploads(self, day: date) -> None:
        by_hour = defaultdict(list)
        for shop in self._shops:
            sold = self._random.randrange(1, 1_000)
            is_irregular = self._random.random() < self._irregular_share
            kind = self._random.choice(IRREGULARITIES) if is_irregular else "regular"
            later = self._random.randrange(8, 24 * LATE_DAYS_MAX)
            uploads = {
                "regular": [(0, sold)],
                "late": [(later, sold)],
                "corrected": [(0, sold + 1), (later, sold)],
                "duplicate": [(0, sold), (later, sold)],
                "reformatted": [(0, sold), (later, sold)],
                "reverted": [(0, sold), (later, sold + 1), (later + 5, sold)],
                "bad": [(0, BAD)],
                "missing": [],
                "early": [(-24, sold)],
                "retried": [(0, FAILS_FOR_HOURS), (1, sold)],
            }[kind]
            self._true_sales[day][shop] = sold if uploads else 0
            self.events["files"] += 1
            self.events["irregular files"] += is_irregular
            for hour, figure in uploads:
                layout = hour if kind == "reformatted" else 0
                by_hour[hour].append((shop, figure, layout))
        for hour, files in by_hour.items():
            moment = datetime.combine(day, time(22, 20), UTC) + timedelta(hours=hour)
            self.app.job_type("send").options(at=moment).enqueue(day, files)

    def play(self, days: list[date]) -> None:
        """Run all days, and then wait for the last corrections."""
        with self.kit:
            self.app.schedule(
                "person", "0 9 * * mon-fri", self.app.job_type("person").call(), zone=ZONE
            )
            for month, of_month in groupby(days, lambda day: day.month):
                self._release(month, days[-1])
                dates = list(of_month)
                for day in dates:
                    self._plan_uploads(day)
                self.kit.advance(days=len(dates))
            self.kit.advance(days=LATE_DAYS_MAX + 5)

    def is_right(self, result: Result) -> bool:
        """Compare a published total with a plain sum of what the shops have sold."""
        return self.published.get(result) == sum(
            sum(self._true_sales[day].values()) for day in result[1]
        )

    def later_arrivals(self, result: Result, *, with_doubts: bool) -> int:
        """Count the moments at which input of a result changed after its first computation.

        `with_doubts` includes the uploads that can count as a change because of a failed attempt.
        """
        reads_files = result[0] == "daily"
        first_unix_ms = min(self.computed_unix_ms[result], default=0)
        moments = {
            arrival.unix_ms
            for day in result[1]
            for arrival in self._arrivals[day]
            if arrival.unix_ms > first_unix_ms
            if arrival.is_new_figure
            or (arrival.is_new_file and (reads_files or with_doubts))
            or (arrival.was_retried and with_doubts)
        }
        return len(moments)


def expected_periods(days: list[date]) -> dict[str, list[tuple[date, ...]]]:
    """Return the periods that lie completely within some days, without asking coord."""
    windows = [tuple(days[start : start + 7]) for start in range(len(days) - 6)]
    months = [tuple(month) for _, month in groupby(days, lambda day: day.month)]
    return {
        "daily": [(day,) for day in days],
        "weekly": [window for window in windows if window[0].weekday() == 0],
        "monthly": [month for month in months if (month[-1] + timedelta(1)).day == 1],
        "seven-day": windows,
    }


@click.command()
@click.option("--days", type=click.IntRange(31, 365), default=365, help="Days with uploads.")
@click.option("--shops", type=click.IntRange(2), default=20, help="Shops at the start.")
@click.option("--irregular", type=float, default=0.05, help="Share of irregular uploads.")
@click.option("--seed", type=int, default=1, help="Seed of the uploads.")
def main(days: int, shops: int, irregular: float, seed: int) -> None:
    """Print the wrong results, the recomputations and the actions of the person.

    The minimum is one recomputation for each moment at which the input of a computed result
    changed: a file for a daily total, and a daily total for the other results.
    """
    dates = [FIRST_DAY + timedelta(number) for number in range(days)]
    year = Year(seed, shops, irregular)
    year.play(dates)
    needless = {
        name: year.events[name]
        for name in (f"mailed again {NEEDLESS}", f"approved again {NEEDLESS}")
    }
    errors = year.events["published without approval"] + sum(needless.values())
    click.echo("schedule      results      wrong recomputed    minimum")
    for name, periods in expected_periods(dates).items():
        results = [(name, period) for period in periods]
        wrong = sum(not year.is_right(result) for result in results)
        recomputed = sum(len(year.computed_unix_ms[result][1:]) for result in results)
        minimum = sum(year.later_arrivals(result, with_doubts=False) for result in results)
        allowed = sum(year.later_arrivals(result, with_doubts=True) for result in results)
        click.echo(f"{name:10}{len(results):11}{wrong:11}{recomputed:11}{minimum:11}")
        errors += wrong + max(0, recomputed - allowed)
    for event, count in {**year.events, **needless}.items():
        click.echo(f"{event}: {count}")
    if errors:
        raise click.ClickException(
            f"{errors} results were wrong, unapproved or needlessly recomputed"
        )


if __name__ == "__main__":
    logging.disable(logging.ERROR)  # the bad files are expected
    main()
