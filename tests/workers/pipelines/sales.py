"""A nightly application with partitioned uploads, for the test kit."""

from datetime import date

from coord.workers import App, Context, Kit, NoRetry, PipelineBuilder, all_done
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.overview.reader import read_job_overview

BAD = -1


def march(day):
    return date(2026, 3, day)


def doctor(kit, about):
    """Return the findings whose subject starts with `about`."""

    async def check():
        store = kit._world.store
        return findings(await quick_facts(store, await read_job_overview(store)))

    return [finding for finding in kit._wait_for(check()) if finding.about.startswith(about)]


class Sales:
    """`scan` lists the figures of a day, `count` takes each, and `publish` notes their sum."""

    def __init__(self):
        self.app = app = App()
        self.kit = Kit(app, start="2026-03-01T20:00:00Z")
        self.files = {}
        self.published = []

        @app.job(name="upload", queue="uploads", partition="{day}/{shop}", latest_wins=False)
        def upload(day: date, shop: str, sold: int) -> None:
            if sold == BAD:
                raise NoRetry("a bad file")
            self.files[day, shop] = sold

        @app.job(name="scan")
        def scan(ctx: Context) -> list[int]:
            return [sold for (day, _), sold in self.files.items() if day == ctx.run.day]

        @app.job(name="count")
        def count(sold: int) -> int:
            return sold

        @app.job(name="publish")
        def publish(ctx: Context, counts: list[int]) -> None:
            self.published.append((ctx.run.day.day, sum(counts)))

        self.upload = upload

    def release(self, gate=None, approval=None, gate_timeout="6h", overlap="queue_all", **options):
        job = self.app.job_type
        night = PipelineBuilder("nightly")
        gate = gate or all_done("uploads", 2)
        figures = night.stage(job("scan"), gate=gate, gate_timeout=gate_timeout, **options)()
        counts = night.stage(job("count"))(figures.each())
        night.stage(job("publish"), gate=approval)(counts.results())
        self.app.schedule("nightly", "30 23 * * *", night.build(), overlap=overlap)

    def send(self, day, **shops):
        for shop, sold in shops.items():
            self.upload.enqueue(march(day), shop, sold)
        self.kit.run()

    @property
    def last_run(self):
        return self.app.schedules.runs("nightly")[-1]

    def outdated(self, name="nightly"):
        records = self.app.schedules.intervals(name, march(1), outdated=True)
        return [record.due.day for record in records]

    def rerun(self):
        started = self.app.schedules.backfill_outdated("nightly", march(1))
        self.kit.run()
        return started
