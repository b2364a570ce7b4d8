"""The shop's runs: a push with typed arguments, a nightly pipeline, and a durable function."""

import asyncio
import logging
import random
from datetime import date, datetime, timedelta
from typing import Any, Literal
from zoneinfo import ZoneInfo

from coord.workers import App, AsyncFlow, Backoff, Context, Cron, Job, Schedule, Signal
from coord.workers.flows.store import FlowStore
from coord.workers.gates import AnyOf, Gate, GateStore, QueueSize, Waited
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from tests.waiting import until
from tests.workers.console.served import Served

app = App(space="shop/")
APP, QUEUE, ZONE = f"{__name__}:app", "sales", "Europe/Berlin"
SOON = Backoff(base_ms=600)
_refused: set[int] = set()


@app.job(queue=QUEUE)
async def push(
    title: str,
    audience: Literal["everybody", "new customers", "staff"],
    discount_percent: int,
    valid_until: date | None = None,
    *,
    with_sound: bool = False,
) -> None:
    """Send a notification."""


@app.job(queue=QUEUE, max_attempts=5)
async def load(context: Context, table: str) -> dict[str, int]:
    rows = random.Random(f"{table} {context.run}").randrange(20_000, 90_000)
    context.log.warning("reading %s, attempt %s", table, context.attempt)
    assert context.run is not None
    age = datetime.now(ZoneInfo(ZONE)) - context.run.due.astimezone(ZoneInfo(ZONE))
    is_today, is_down = age.days <= 0, age.days == 6
    await _work_for(rows / (100_000 if is_today else 2_000_000))
    if table == "orders_us" and (is_down or (is_today and context.attempt == 1)):
        raise ConnectionError("warehouse-us closed the connection")
    return {"rows": rows}


async def reserve_stock(order: int) -> dict[str, Any]:
    await _work_for(0.3)
    return {"order": order, "warehouse": "Leipzig"}


async def charge_card(order: int, cents: int) -> dict[str, Any]:
    logging.getLogger("payments").warning("charging %s cents", cents)
    await _work_for(0.2)
    if order not in _refused:
        _refused.add(order)
        raise TimeoutError("the bank did not answer")
    return {"payment": "pay_83f1", "cents": cents}


@app.job(queue=QUEUE)
async def print_label(order: int) -> str:
    await _work_for(0.3)
    return f"labels/{order}.pdf"


@app.job(queue=QUEUE, backoff=SOON)
async def fulfil(flow: AsyncFlow, order: int) -> str:
    await flow.step(reserve_stock, order)
    await flow.step(charge_card, order, 4200)
    await (await print_label.enqueue_async(order)).result()
    return await flow.wait("packed", str, days=3)


async def _work_for(seconds: float) -> None:
    """Stand in for real work, so that bars have a length; no test depends on this time."""
    await asyncio.sleep(seconds)


def days_ago(count: int) -> date:
    """Return a date in the zone of the shop."""
    return datetime.now(ZoneInfo(ZONE)).date() - timedelta(count)


def _stage(name: str, tables: str, *after: str, gate: Signal | None = None) -> Stage:
    options: Any = {"queue": QUEUE, "attempts_max": 2, "backoff": SOON}
    jobs = tuple(JobTemplate("load", {"table": each}, **options) for each in tables.split())
    return Stage(name, jobs, after=after, gate=gate)


SALES = Pipeline("sales", (
    _stage("extract", "raw_events"),
    _stage("orders", "orders_eu orders_us orders_asia", "extract"),
    _stage("customers", "customers", "extract"),
    _stage("revenue", "revenue", "orders"),
    _stage("publish", "dashboard", "revenue", "customers", gate=Signal("numbers-ok")),
))  # fmt: skip
OFFER: dict[str, Any] = {
    "title": "This week only: winter boots", "audience": "everybody", "discount_percent": 20,
}  # fmt: skip


def fill_runs(served: Served) -> dict[str, str]:
    """Let a worker of `app` run some nights and an order; return the paths of their pages."""

    async def start(jobs: JobStore) -> tuple[str, str]:
        schedules = ScheduleStore(jobs.client, jobs.places)
        pipelines = PipelineStore(jobs.client, jobs.places)
        boots = Job("push", OFFER, tags=("winter",))
        offer = Schedule("push-offer", boots, Cron("30 9 * * MON,THU", ZONE), QUEUE)
        await schedules.set(offer, by="mia", why="winter campaign")
        await schedules.start_backfill(offer.name, days_ago(28), max_running=0)
        await schedules.set(Schedule.of_pipeline("sales", SALES, Cron("0 0 * * *", ZONE)), by="ann")
        for ago in (*range(20, 11, -1), *range(10, -1, -1)):
            run = await schedules.run("sales", overlap=True, due=days_ago(ago))
            if ago:
                await pipelines.signal(run, "numbers-ok", by="ann")
                await pipelines.wait(run, 60)
        now = jobs.job_space.timer.now_unix_ms()
        full = AnyOf((QueueSize("parcels", 40), Waited("parcels", for_ms=900_000)))
        gate = Gate("truck", full, "parcels", note="The truck leaves when it is full")
        await GateStore(jobs.client, jobs.places).set(gate)
        await jobs.enqueue_many(
            NewJob("parcels", Job("print_label", {"order": n}, created_unix_ms=now))
            for n in range(27)
        )
        return run, await jobs.enqueue(
            QUEUE, Job("fulfil", {"order": 4714}, backoff=SOON, created_unix_ms=now)
        )

    async def failed_night(jobs: JobStore) -> str:
        runs = await ScheduleStore(jobs.client, jobs.places).runs("sales")
        return str(next(each.id for each in runs if each.state == "failed"))

    async def has_settled(jobs: JobStore) -> bool:
        running = await PipelineStore(jobs.client, jobs.places).list()
        revenues = [
            each.stages["revenue"].state.value for _, each in running if each.name == "sales"
        ]
        waits = (await FlowStore(jobs.client, jobs.places).view(order)).waiting()
        return revenues == ["done"] and any("packed" in name for name, _ in waits)

    run, order = served.do(start)
    until(lambda: served.do(has_settled), "the runs have not come to their waits")
    return {
        "push": "schedules/push-offer", "grid": "schedules/sales", "day": "schedules?view=day",
        "import": "schedules?view=import", "run": f"pipelines/{run}?stage=orders",
        "durable": f"jobs/{order}", "batch": "gates/truck",
        "failed-run": f"pipelines/{served.do(failed_night)}",
    }  # fmt: skip
