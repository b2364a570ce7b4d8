"""Nightly pipelines with pauses, outages, late approvals and dead notices, against a plain sum.

The application sets no options. Its operator repairs the listed holes on weekday mornings.
"""

import contextlib
from datetime import date, timedelta
from random import Random

import pytest

from coord.errors import Refused
from coord.workers import App, Approval, Context, Kit, NoRetry, PipelineBuilder, RunDone

FIRST_DAY = date(2026, 1, 1)
EVENTS = ("calm",) * 36 + ("pause", "outage", "late approval", "dead notice")
FINAL_CALM_DAYS = 7


class Company:
    """A load, a report and a payout for each night, and a report for each week."""

    def __init__(self, seed, day_count):
        random = Random(seed)
        self.days = [FIRST_DAY + timedelta(number) for number in range(day_count)]
        self.sales = {day: random.randrange(1, 1000) for day in self.days}
        self.events = {day: random.choice(EVENTS) for day in self.days[1:-FINAL_CALM_DAYS]}
        self.warehouse, self.reports, self.weeks = {}, {}, {}
        self.payouts = []
        self.broken_channels = {day for day in self.days if self.events.get(day) == "dead notice"}
        self.awaiting_approval = set()
        self.repair_days = []
        self.late_reports = []
        self.app = self._declare()

    def _declare(self):
        app = App()

        @app.job
        def notify(ctx: Context) -> None:
            if ctx.run.day in self.broken_channels:
                raise NoRetry("no such channel")

        @app.periodic("0 2 * * *")
        @app.job
        def load(ctx: Context) -> None:
            ctx.log.debug("loading %s", ctx.run.interval)
            self.warehouse[ctx.run.day] = self.sales[ctx.run.day]
            ctx.spawn(notify.call())

        @app.job
        def publish(ctx: Context) -> None:
            self.reports[ctx.run.day] = self.warehouse.get(ctx.run.day)

        @app.job
        def add_up(ctx: Context) -> None:
            self.weeks[ctx.run.day] = sum_week(self.warehouse, ctx.run.day)

        @app.job
        def prepare(ctx: Context) -> int:
            self.awaiting_approval.add(ctx.run.day)
            return self.warehouse.get(ctx.run.day, 0)

        @app.job
        def pay(ctx: Context, amount: int) -> None:
            self.payouts.append((ctx.run.day, amount))

        report, weekly, payout = map(PipelineBuilder, ("report", "weekly", "payout"))
        report.stage(publish, gate=RunDone("load"))()
        weekly.stage(add_up, gate=RunDone("load"))()
        amount = payout.stage(prepare, gate=RunDone("load"))()
        payout.stage(pay, gate=Approval("finance"))(amount.result())
        app.periodic("0 3 * * *", report.build())
        app.periodic("0 4 * * MON", weekly.build())
        app.periodic("0 5 * * *", payout.build())
        return app

    def live(self):
        """Pass all days. An outage or an absent approver lasts for three of them."""
        with Kit(self.app, start=f"{FIRST_DAY}T00:00:00Z", check_failures=False) as kit:
            for day in self.days:
                recent = {self.events.get(day - timedelta(age)) for age in range(3)}
                if "outage" in recent:
                    kit.advance(days=1, workers=False)
                    continue
                if self.events.get(day) == "pause":
                    self.app.schedules.pause("load", until=f"{day}T02:10:00Z")
                kit.advance(hours=9)
                if day in self.warehouse.keys() - self.broken_channels - self.reports.keys():
                    self.late_reports.append(day)
                if day.weekday() < 5:
                    self._repair(kit, day)
                while self.awaiting_approval and "late approval" not in recent:
                    self.app.schedules.signal("payout", "finance", due=self.awaiting_approval.pop())
                    kit.run()
                kit.advance(hours=15)

    def _repair(self, kit, today):
        self.broken_channels = {day for day in self.broken_channels if day > today}
        for name in ("load", "report", "weekly", "payout"):
            since = max(FIRST_DAY, today - timedelta(14))
            for hole in self.app.schedules.intervals(name, since, holes=True):
                if today not in self.repair_days:
                    self.repair_days.append(today)
                again = hole.state == "missing"
                with contextlib.suppress(Refused):  # it stays listed, and is tried tomorrow
                    self.app.schedules.run(name, due=hole.due, overlap=True, again=again)
                kit.run()


def sum_week(figures, last_day):
    return sum(figures.get(last_day - timedelta(age), 0) for age in range(7))


@pytest.mark.parametrize(
    ("seed", "day_count"), [(57, 21), pytest.param(1, 365, marks=pytest.mark.campaign)]
)
def test_every_day_is_reported_and_paid_once(seed, day_count):
    company = Company(seed, day_count)
    company.live()
    sales = company.sales
    assert {*company.events.values()} == {*EVENTS}
    assert company.reports == sales
    assert sorted(company.payouts) == sorted(sales.items())
    assert company.weeks == {day: sum_week(sales, day) for day in sales if day.weekday() == 0}
    assert not company.late_reports
