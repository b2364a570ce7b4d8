"""Daily totals of partitioned uploads, and reports on those totals, for the test kit."""

from datetime import date, timedelta

from coord.workers import (
    AnyOf,
    App,
    Context,
    Kit,
    NoRetry,
    PipelineBuilder,
    RunDone,
    RunTime,
    all_done,
)

UNREADABLE = -1
BOTH_SHOPS = all_done("uploads", 2)
UNTIL_SIX = AnyOf((BOTH_SHOPS, RunTime("06:00")))


def march(day):
    return date(2026, 2, 28) + timedelta(day)


class Reports:
    """Starts on 1 March at noon. Results are stored by schedule and the last day of the period."""

    def __init__(self):
        self.app = app = App()
        self.kit = Kit(app, start="2026-03-01T12:00:00Z")
        self.files = {}
        self.published = {}
        self.computed = []

        @app.job(name="upload", queue="uploads", partition="{day}/{shop}", latest_wins=False)
        def upload(day: date, shop: str, sold: int) -> None:
            self.files[day, shop] = sold

        @app.job(name="deliver")
        def deliver(ctx: Context, day: date, shop: str, sold: int) -> None:
            ctx.spawn(upload.call(day, shop, sold))

        @app.job(name="total")
        def total(ctx: Context) -> int:
            self.computed.append((ctx.run.schedule, ctx.run.period.last_day.day))
            figures = [sold for (day, _), sold in self.files.items() if day in ctx.run.period.days]
            if UNREADABLE in figures:
                raise NoRetry("a bad file")
            return sum(figures)

        @app.job(name="publish")
        def publish(ctx: Context, sold: int) -> None:
            self.published[ctx.run.schedule, ctx.run.period.last_day.day] = sold

    def declare(self, name, line, gate, *, approval=None, **settings):
        builder = PipelineBuilder(name)
        total = builder.stage(self.app.job_type("total"), gate=gate, gate_timeout="6h")()
        publish = self.app.job_type("publish")
        builder.stage(publish, gate=approval)(total.result())
        self.app.schedule(name, line, builder.build(), **{"overlap": "queue_all", **settings})

    def nightly(self, line="0 3 * * *", gate=BOTH_SHOPS, covers="previous day", **settings):
        self.declare("nightly", line, gate, covers=covers, **settings)

    def report(self, covers, line="0 4 * * *", **settings):
        self.declare("report", line, RunDone("nightly"), covers=covers, **settings)

    def send(self, day, **shops):
        for shop, sold in shops.items():
            self.app.job_type("upload").enqueue(march(day), shop, sold)
        self.kit.run()

    def send_after(self, seconds, day, north):
        """Upload during the next `advance`. Each call of the kit starts a new steward."""
        self.app.job_type("deliver").options(delay=seconds).enqueue(march(day), "north", north)

    def nights(self, first, last):
        for day in range(first, last + 1):
            self.send(day, north=1, south=1)
            self.kit.advance(days=1)
        self.computed.clear()

    def approve(self, day):
        self.app.schedules.signal("nightly", "release", due=march(day + 1))
        self.kit.run()

    def outdated(self, name):
        return [record.due.day for record in self.app.schedules.intervals(name, outdated=True)]
