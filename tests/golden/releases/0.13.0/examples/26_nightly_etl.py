"""A nightly ETL over files, with a late run, a failed run and a backfill of one week.

The test kit simulates two nights on a virtual clock. `coord worker start` runs the same jobs.
"""

import contextlib
import csv
import json
import logging
import tempfile
import threading
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from zoneinfo import ZoneInfo

from coord.workers import App, Context, Kit, PipelineBuilder, RunTime, all_done

ZONE = ZoneInfo("Europe/Berlin")
app = App()


@app.job(queue="uploads", partition="{day}/{shop}", latest_wins=True)
def upload(day: date, shop: str, text: str) -> None:
    Path(str(day)).mkdir(exist_ok=True)
    Path(str(day), f"{shop}.csv").write_text(text)


@app.job
def find_files(ctx: Context) -> list[str]:
    return sorted(map(str, Path(str(ctx.run.period.day)).glob(ctx.run.params["pattern"])))


@app.job(no_retry_for=(ValueError,))
def add_up(file: str) -> int:
    with Path(file).open(newline="") as lines:
        return sum(int(row["sold"]) for row in csv.DictReader(lines))


@app.job
def publish(ctx: Context, sums: list[int]) -> None:
    # Named after the run's day, so that a repeated run replaces only its own report.
    Path(f"{ctx.run.day}.report").write_text(f"{sum(sums)} sold")


night = PipelineBuilder("sales")
files = night.stage(find_files, "extract", gate=all_done("uploads", 2))()
sums = night.stage(add_up, "transform")(files.each())
night.stage(publish, "load", gate=RunTime("06:00"))(sums.results())

app.periodic(
    "30 0 * * *",
    night.build(),
    name="nightly",
    zone=ZONE.key,
    covers="previous day",
    params={"pattern": "*.csv"},
    finish_by="07:00",
)


def main() -> None:
    logging.disable(logging.ERROR)  # hide the intentional failures
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), pager() as url:
        app.webhook(url, "deadline.missed")
        with Kit(app, start="2026-04-02T00:00:00+02:00") as kit:
            late_night(kit)
            failed_night(kit)
            last_week(kit)


def late_night(kit: Kit) -> None:
    day = date(2026, 4, 1)
    upload.enqueue(day, "north", sales(day))
    upload.options(delay=timedelta(hours=8)).enqueue(day, "south", sales(day))
    kit.advance(hours=1)
    print(app.pipelines.explain(app.schedules.runs("nightly")[-1].id).waits_for)
    kit.advance(hours=23)


def failed_night(kit: Kit) -> None:
    day = date(2026, 4, 2)
    upload.enqueue(day, "north", sales(day))
    upload.enqueue(day, "south", sales(day) + "2026-04-02T12:30Z,many\n")
    kit.advance(hours=1)
    run = app.schedules.runs("nightly")[-1]
    for failure in app.pipelines.failures(run.id, "transform"):
        print(run.due.date(), run.state, failure.args, failure.cause)
    upload.enqueue(day, "south", sales(day) + "2026-04-02T12:30Z,10\n").result()
    app.pipelines.retry(run.id)
    kit.advance(hours=7)  # fixed before the deadline, so nobody is paged


def last_week(kit: Kit) -> None:
    app.schedules.start_backfill("nightly", date(2026, 3, 26), missing=True)
    for day in (date(2026, 3, number) for number in range(25, 32)):  # each run waits for its day
        app.enqueue_many(upload.call(day, shop, sales(day)) for shop in ("north", "south"))
    kit.run()
    for run in app.schedules.runs("nightly"):
        print(run.due, run.cause.value, run.state, Path(f"{run.due.date()}.report").read_text())


def sales(day: date) -> str:
    """Return a sales file with one sale per hour. 29 March has only 23 hours."""
    hours = (datetime(2026, 3, 24, tzinfo=UTC) + timedelta(hours=n) for n in range(240))
    rows = (f"{at.isoformat()},1\n" for at in hours if at.astimezone(ZONE).date() == day)
    return "at,sold\n" + "".join(rows)


class _PagerHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["content-length"])))
        print("paged:", event["data"]["cause"])
        self.send_response_only(204)
        self.end_headers()


@contextlib.contextmanager
def pager() -> Iterator[str]:
    """Receive webhooks on this machine, and yield the URL."""
    with HTTPServer(("127.0.0.1", 0), _PagerHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


if __name__ == "__main__":
    main()
