"""The cost of one correction with a short and a long history, of idle schedules, and of uploads.

The real store, steward and worker run in one process and in virtual time. Each measurement starts
an hour after the worker, so it does not include what a new steward reads.
"""

import time
from collections import Counter
from collections.abc import Callable
from datetime import date, timedelta
from typing import Any
from unittest.mock import patch

import click

from coord.protocol.requests import RangeReply, TxnReply
from coord.testing.local import LocalClient
from coord.workers import App, Context, Kit, PipelineBuilder, RunDone, all_done

FIRST_DAY = date(2026, 1, 1)
HOUR = timedelta(hours=1)


class Shop:
    """Schedules that wait for uploads, and a meter for the requests to their store."""

    def __init__(self) -> None:
        self.app = App()
        self.kit = Kit(self.app, check_failures=False, start=f"{FIRST_DAY}T12:00:00Z")
        self._counts: Counter[str] = Counter()
        self._readings: list[Counter[str]] = []

        @self.app.job(name="upload", queue="uploads", partition="{day}", latest_wins=False)
        def upload(day: date) -> None:
            pass

        @self.app.job(name="total")
        def total() -> None:
            self._counts["runs"] += 1

        @self.app.job(name="read_meter")
        def read_meter(ctx: Context, corrected: date | None) -> None:
            self._counts["CPU ms"] = round(time.process_time() * 1000)
            self._readings.append(self._counts.copy())
            if corrected:
                ctx.spawn(upload.call(corrected))

    def declare(self, name: str, upstream: str = "", **settings: Any) -> None:
        """Add a daily schedule that waits for the day's upload, or for another schedule."""
        builder = PipelineBuilder(name)
        gate = RunDone(upstream) if upstream else all_done("uploads", 1)
        builder.stage(self.app.job_type("total"), gate=gate)()
        self.app.schedule(name, "30 23 * * *", builder.build(), overlap="queue_all", **settings)

    def run_days(self, first: int, end: int) -> None:
        """Upload the files of some days, and let those days pass."""
        upload = self.app.job_type("upload")
        self.app.enqueue_many(upload.call(FIRST_DAY + timedelta(day)) for day in range(first, end))
        self.kit.advance(days=end - first)

    def measure(self, hours: int, corrected: date | None = None) -> Counter[str]:
        """Return the cost of some hours, which may start with a correction."""
        meter = self.app.job_type("read_meter")
        meter.options(delay=HOUR).enqueue(corrected)
        meter.options(delay=(1 + hours) * HOUR).enqueue(None)
        with (
            patch.object(LocalClient, "_read", self._counting(LocalClient._read)),
            patch.object(LocalClient, "_write", self._counting(LocalClient._write)),
        ):
            self.kit.advance(hours=1 + hours)
        return self._readings[-1] - self._readings[-2]

    def _counting(self, send: Callable[..., object]) -> Callable[..., object]:
        def counted(*args: object) -> object:
            reply = send(*args)
            self._counts["requests"] += 1
            self._counts["keys read"] += count_keys(reply)
            return reply

        return counted


def count_keys(reply: object) -> int:
    """Return the number of keys in a reply of the store."""
    if isinstance(reply, TxnReply):
        return sum(map(count_keys, reply.replies))
    return len(reply.kvs) if isinstance(reply, RangeReply) else 0


def show(title: str, cost: Counter[str]) -> None:
    """Print one measurement."""
    figures = (f"{cost[unit]:6} {unit}" for unit in ("runs", "requests", "keys read", "CPU ms"))
    click.echo(f"{title:32}{''.join(figures)}")


@click.group()
def main() -> None:
    """Print the requests and the CPU time of automatic recomputation."""


@main.command()
@click.option("--runs", type=(int, int), default=(100, 1_000), help="Stored runs of each schedule.")
def correction(runs: tuple[int, int]) -> None:
    """Correct one day, on which a daily run and a second one after it depend."""
    shop = Shop()
    with shop.kit:
        settings: dict[str, Any] = {"covers": "same day", "recompute": "35d", "keep_runs": 2_000}
        shop.declare("daily", **settings)
        shop.declare("report", "daily", **settings)
        for first, end in zip((0, *runs), runs, strict=False):
            shop.run_days(first, end)
            cost = shop.measure(1, FIRST_DAY + timedelta(end - 3))
            show(
                f"correction, {len(shop.app.schedules.runs('daily', limit=end))} stored runs", cost
            )
            if cost["runs"] != 2:
                raise click.ClickException("the correction should cause exactly two runs")


@main.command()
@click.option("--schedules", type=int, default=100, help="Number of schedules.")
@click.option("--recompute/--no-recompute", default=True, help="Whether they have the option.")
def idle(schedules: int, recompute: bool) -> None:
    """Let ten hours pass in which no schedule is due."""
    shop = Shop()
    settings = {"covers": "same day", "recompute": "35d"} if recompute else {}
    with shop.kit:
        for number in range(schedules):
            shop.declare(f"daily-{number}", **settings)
        shop.run_days(0, 2)
        show(f"idle, {schedules} schedules", shop.measure(10))


@main.command()
@click.option("--jobs", type=int, default=2_000, help="Number of uploads.")
@click.option("--versions", is_flag=True, help="Let each upload state a data version.")
def uploads(jobs: int, versions: bool) -> None:
    """Run uploads with `latest_wins`, each for a partition of its own."""
    shop = Shop()

    @shop.app.job(queue="uploads", partition="{day}/{source}", latest_wins=True)
    def replace_file(ctx: Context, day: date, source: int) -> None:
        if versions:
            ctx.data_version(str(source))

    with shop.kit:
        delayed = replace_file.options(delay=1.5 * HOUR)
        shop.app.enqueue_many(delayed.call(FIRST_DAY, source) for source in range(jobs))
        show(f"{jobs} uploads", shop.measure(1))


if __name__ == "__main__":
    main()
