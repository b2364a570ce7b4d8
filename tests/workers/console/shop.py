"""A sample application with data for every page of the console."""

import logging
import math
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from functools import partial
from pathlib import Path
from subprocess import DEVNULL, Popen

from coord.workers import App, Context
from coord.workers.gates.conditions import AllOf, QueueSize, Signal
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Cron, Every, Schedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker_registry import WorkerEntry
from tests.workers.console.served import Served, serving
from tests.workers.console.shop_coordination import FIRST_LEASE

app = App(space="shop/")
APP = "tests.workers.console.shop:app"
QUEUES = "mail,payments,reports,images,releases"  # another queue has no worker
COORD = (sys.executable, "-m", "coord.cli")
LONG = "recalculate_recommendations_for_returning_customers_in_all_regions"


@app.job
def send(to: str, subject: str = "Your order") -> str:
    return f"sent to {to}"


@app.job(max_attempts=1)
def charge(order: int, cents: int) -> str:
    logging.getLogger("job").info("charging order %s", order)
    raise ConnectionError(f"payments.example did not answer within 30 s (order {order})")


@app.job(restartable=True)
def report(context: Context, month: str) -> str:
    """Run until cancelled, or for more than an hour."""
    for done in range(1, 10_000):
        context.progress(min(240 + done, 340), 400, f"customers of {month}")
        context.log.warning("%s: \x1b[32m%s customers\x1b[0m read", month, done)
        if context.cancelled.wait(0.5):
            break
    return month


async def fill(jobs: JobStore) -> None:
    """Create jobs, schedules, a gate, a limit and a pipeline."""
    now_unix_ms = jobs.job_space.timer.now_unix_ms()

    def job(name: str, **args: object) -> Job:
        return Job(name, args, ("monthly",), created_unix_ms=now_unix_ms, attempts_max=1)

    await jobs.enqueue_many(
        [
            *(NewJob("mail", job("send", to=f"ann{n}@example.org")) for n in range(12)),
            *(NewJob("payments", job("charge", order=n, cents=4200))
              for n in (4711, 4712, 4713)),
            NewJob("reports", job("report", month="November")),
            *(NewJob("images", job("resize", file=f"cat{n}.png")) for n in range(7)),
            NewJob("recommendations", job(LONG, region="all")),
            NewJob("releases", job("deploy", version="2.4.1")),
        ]
    )  # fmt: skip
    await _fill_last_day(jobs)
    await jobs.pause("images", "the disk is being replaced, back at 15:00")
    schedules = ScheduleStore(jobs.client, jobs.places)
    for schedule in (
        Schedule("nightly-report", Job("report", {"month": "all"}), Cron("0 3 * * *"), "reports"),
        Schedule("newsletter", Job("send", {"to": "all"}), Cron("30 8 * * MON"), "mail"),
        Schedule("heartbeat", Job("send", {"to": "ops"}), Every(interval_ms=900_000), "mail"),
    ):
        await schedules.set(schedule, by="ann", why="as agreed")
    moved = Schedule(
        "nightly-report", Job("report", {"month": "all"}), Cron("0 4 * * *"), "reports"
    )
    await schedules.set(moved, by="bob", why="the backup runs at three")
    condition = AllOf((Signal("tested"), QueueSize("releases", 1)))
    note = "Nothing is released before somebody has looked at the staging server"
    await GateStore(jobs.client, jobs.places).set(Gate("release", condition, "releases", note=note))
    await LimitStore(jobs.client, jobs.places).set(
        "payments-api", Limit(4, 100, period_ms=60_000, burst=0)
    )

    def stage(name: str, *after: str, gate: Signal | None = None) -> Stage:
        calls = tuple(JobTemplate("send", {"to": f"{name}{n}"}, queue="mail") for n in range(3))
        return Stage(name, calls, after=after, gate=gate)

    stages = (
        stage("collect"), stage("count", "collect"), stage("check", "collect"),
        stage("publish", "count", "check", gate=Signal("figures")),
    )  # fmt: skip
    await PipelineStore(jobs.client, jobs.places).start(Pipeline("monthly-figures", stages))


async def _fill_last_day(jobs: JobStore) -> None:
    """Write statistics in which a release has made `charge` slower."""
    timer, chance = jobs.job_space.timer, random.Random(1)
    now_unix_ms = timer.now_unix_ms()

    def sent(at: int) -> Job:
        wait_ms = chance.expovariate(1) * (60 + 25 * math.sin(at / 400_000))
        return Job("send", created_unix_ms=at - round(wait_ms))

    for tag, hours, run_ms in (("1.3", range(9, 3, -1), 200), ("1.4", range(3, 0, -1), 700)):
        entry = WorkerEntry("w", "", 1, "", (), 1, (tag,), now_unix_ms - hours[0] * 3_600_000)
        writer = StatisticsWriter(jobs.client, timer, partial(copy, entry))
        for hour in hours:
            for second in sorted(chance.sample(range(3_000), 400)):
                at = now_unix_ms - hour * 3_600_000 + second * 1200
                job = Job("charge", created_unix_ms=at - round(chance.expovariate(1 / 50)))
                counts = writer.attempt(
                    "payments", job, at, at + round(run_ms * chance.lognormvariate(0, 0.4))
                )
                counts.done += 1
                counts.retried += chance.random() < run_ms / 5000
                for _ in range(round(9 + 4 * math.sin(second / 450 + 3 * hour))):
                    mail = writer.attempt("mail", sent(at), at, at + chance.randrange(20, 90))
                    mail.done += 1
                    mail.retried += chance.random() < (0.15 if 1700 < second < 2200 else 0.005)
                if second % 50 == 0:
                    await writer.write(jobs.places)
        await writer.write(jobs.places)
    for _ in range(2_000):  # outweigh the real jobs, which wait for their worker to start
        writer.attempt("mail", sent(now_unix_ms), now_unix_ms, now_unix_ms + 50)
    await writer.write(jobs.places)


@contextmanager
def served_shop(endpoints: str, folder: Path) -> Iterator[Served]:
    """Start a console for the shop. Its jobs wait for a worker."""
    with serving(endpoints, folder, space="shop/") as served:
        served.do(fill)
        yield served


@contextmanager
def running_worker(
    endpoints: str, space: str = "shop/", app: str = APP, queues: str = QUEUES
) -> Iterator[None]:
    """Run a worker for the shop."""
    command = [*COORD, "worker", "start", "-A", app, "-Q", queues, "-c", "2", "--grace", "1"]
    command += [
        "--endpoints",
        endpoints,
        "--name",
        "worker-1" if app == APP else f"{queues.partition(',')[0]}-1",
        "--space",
        space,
    ]
    with Popen(command, stdout=DEVNULL, stderr=DEVNULL) as worker:
        try:
            yield
        finally:
            worker.terminate()


@contextmanager
def opened_shop(endpoints: str, folder: Path) -> Iterator[Served]:
    """Start a console and a worker for the shop."""
    with served_shop(endpoints, folder) as served, running_worker(endpoints):
        yield served


def paths(served: Served) -> dict[str, str]:
    """Return the path of each page by name."""

    async def find(jobs: JobStore) -> dict[str, str]:
        dead = await jobs.list("payments", State.DEAD, limit=1)
        held = await jobs.list("reports", State.RUNNING, limit=1)
        (pipeline, _), *_ = await PipelineStore(jobs.client, jobs.places).list()
        return {"dead-job": f"jobs/{dead.jobs[0].id}", "running-job": f"jobs/{held.jobs[0].id}",
                "pipeline": f"pipelines/{pipeline}"}  # fmt: skip

    return {
        "overview": "", "jobs": "jobs", "schedules": "schedules", "queues": "queues",
        "gates": "gates", "pipelines": "pipelines", "workers": "workers",
        "schedule": "schedules/nightly-report", "new-schedule": "schedules/new",
        "errors": "errors", "functions": "functions", "function": "functions/charge",
        "queue": "queues/payments", "activity": "activity", "search": "jobs?text=ann",
        "keys": "keys?prefix=config/", "key": "keys?key=config/checkout", "leases": "leases",
        "lease": f"leases/{FIRST_LEASE:x}", "locks": "locks", "services": "services",
        "builds": "builds", "settings": "settings?prefix=config/search/",
        "setting": "settings?key=config/search/page_size",
        "item-queues": "items", "item-queue": "items?prefix=queues/imports/",
        "partitions": "partitions", "partitioner": "partitions?prefix=collectors/",
        "progress": "progress",
        "members": "members", "everything": "search?text=re",
        "gate": "gates/release", "new-gate": "gates/new", **served.do(find),
    }  # fmt: skip
