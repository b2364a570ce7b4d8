"""How long doctor, metrics, overview and the list of schedules take in a large space.

Each kind of trouble is planted behind all other names, and a report that misses one fails the run.
"""

import asyncio
import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path
from urllib.request import urlopen

import click
import msgspec
import psutil

from benchmarks.support.coord_cluster import CoordCluster
from coord import aio
from coord.client import ops
from coord.monitoring.metrics import metrics_page, read_metrics
from coord.version import VERSION
from coord.workers import Cron, Every, Gate, Job, Quota, QuotaStore, Schedule
from coord.workers.doctor.relays import RelayReport, write_report
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.flows.suspensions import index_op
from coord.workers.gates.conditions import Drained
from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    Parameters,
    encode_functions,
    wanted_by,
)
from coord.workers.jobs.job import DAY_MS, Attempt, JobOutcome
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.transitions import end_waiting
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import Run, RunState, encode_run
from coord.workers.schedules.checks import forget_decoded
from coord.workers.schedules.schedule import Deadline, MissedDeadline, ScheduleState, encode
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.worker_registry import WorkerEntry

COMMAND = (sys.executable, "-m", "coord.cli")
FAILED_PIPELINE = "f" * 20
TROUBLES = {
    "queue zz-unserved": 'coord_queue_demand{queue="zz-unserved"}',
    "queue zz.dead": 'coord_jobs{queue="zz.dead",state="dead"}',
    "queue zz.paused": 'coord_queue_shut{by="pause",queue="zz.paused"}',
    "queue zz.suspended": 'coord_jobs_suspended{queue="zz.suspended"}',
    "queue zz.unknown": 'coord_jobs_unrunnable{queue="zz.unknown"}',
    "quota queue.zz.full": 'coord_quota_full{quota="queue.zz.full"}',
    "schedule zz-late": "coord_schedules_late",
    "schedule zz-missed": 'coord_schedule_missed_total{schedule="zz-missed"}',
    "schedule zz-skipping": 'coord_schedule_skipped_in_a_row{schedule="zz-skipping"}',
    "schedule zz-overdue": 'coord_schedule_overdue{schedule="zz-overdue"}',
    "schedule zz-unknown": 'coord_schedule_unrunnable{schedule="zz-unknown"}',
    "schedule zz-unreadable": 'coord_schedule_unrunnable{schedule="zz-unreadable"}',
    "gate zz-stuck": 'coord_gate_stuck{gate="zz-stuck"}',
    f"pipeline {FAILED_PIPELINE}": 'coord_pipelines_failed{pipeline="zz"}',
    "outbox zz": 'coord_outbox_relay_failing{outbox="zz"}',
}
"""The subject of each finding, and the series that must be 1."""


async def fill(store: JobStore, queues: int, schedules: int, jobs: int, limits: bool) -> None:
    """Add healthy queues and schedules, and the entry of a worker whose only slot is taken."""
    at, known = store.places, KnownFunctions(functions={"f": Parameters(extra=True)})
    worker = WorkerEntry(
        "busy", "host", 1, VERSION, (), 1, held=1, functions=known.hash,
        queue_patterns=("tenant.*", "zz.*", "default"),
    )  # fmt: skip
    await store.client.put(at.workers + b"busy", msgspec.json.encode(worker))
    await store.client.put(at.functions_of(known.hash, "busy"), encode_functions(known))
    names = (f"tenant.{number % queues}" for number in range(jobs))
    new = partial(Job, "f", created_unix_ms=store.job_space.timer.now_unix_ms())
    await store.enqueue_many(NewJob(it, new(limits=(it,) if limits else ())) for it in names)
    job, month = Job("f", {"title": "Half price today"}), (time.gmtime().tm_mon + 5) % 12 + 1
    rules = (
        Cron(f"{n % 60} {n // 60 % 24} 1 {month} *", "Asia/Shanghai") for n in range(schedules)
    )
    pushes = [Schedule(f"push-{n}", job, rule) for n, rule in enumerate(rules)]
    planner = ScheduleStore(store.client, at, store.job_space.timer)
    await with_each(pushes, planner.set)
    await with_each(sorted(each.name for each in pushes)[:100], planner.run)  # the first page


async def plant(store: JobStore) -> None:
    """Add TROUBLES, as workers and the steward would have written them."""
    client, at, timer = store.client, store.places, store.job_space.timer
    now, failed = timer.now_unix_ms(), Job("f", history=(Attempt(1, "ValueError: no"),))
    ids = {
        name: await store.enqueue(
            name, Job("f", created_unix_ms=now - DAY_MS * (name != "zz.full"))
        )
        for name in ("zz-unserved", "zz.dead", "zz.paused", "zz.suspended", "zz.full")
    }
    found = await store.find(ids["zz.dead"])
    assert found is not None
    await client.txn(
        success=end_waiting(at, found.id, found.kv, failed, JobOutcome(State.DEAD, "f")).ops
    )
    await store.pause("zz.paused")
    await QuotaStore(client, at, timer).set("queue.zz.full", Quota(max_jobs=1))
    await GateStore(client, at, timer).set(Gate("zz-stuck", Drained("misspelt")))
    await write_report(store, RelayReport("zz", now, failure="OperationalError"))
    suspension = encode_record(Record(Kind.SUSPENSION, Status.WAITING, cause="NameError"))
    left = await store.enqueue(
        "zz.unknown", Job("gone", created_unix_ms=now - DAY_MS, limits=("zz",))
    )
    wanted, pipelines = wanted_by(Job("gone")), PipelinePlaces(at)
    schedules, yearly = ScheduleStore(client, at, timer), Every(timedelta(days=365))
    states = {
        "zz-late": ScheduleState(now - 400 * DAY_MS),
        "zz-missed": ScheduleState(now, missed=1),
        "zz-skipping": ScheduleState(
            now, skipped=1, skipped_in_a_row=1, last_skipped_unix_ms=now - DAY_MS
        ),
        "zz-overdue": ScheduleState(now),
    }
    for name in states:
        await schedules.set(Schedule(name, Job("f"), yearly, finish_by="1h"))
    deadline = MissedDeadline(Deadline("zz-overdue", "finish_by", now, now, 0), "not finished", 1)
    keys, run = schedules.places, Run("zz", {}, now, state=RunState.FAILED)
    await client.txn(
        success=[
            index_op(FlowKeys(at, ids["zz.suspended"]), suspension),
            ops.put(
                at.queue(left.queue).wanted + wanted.kind.encode(), msgspec.json.encode(wanted)
            ),
            ops.put(at.queue(left.queue).left(wanted.kind) + left.item.encode()),
            *(ops.put(keys.state(name), encode(state)) for name, state in states.items()),
            ops.put(keys.missed_due("zz-missed"), encode(Interval(now, Cause.DUE))),
            ops.put(keys.missed_deadline("zz-overdue"), encode(deadline)),
            ops.put(keys.spec("zz-unknown"), encode(Schedule("zz-unknown", Job("gone"), yearly))),
            ops.put(keys.spec("zz-unreadable"), b"{}"),
            ops.put(pipelines.end(FAILED_PIPELINE), encode_run(run)),
            ops.put(pipelines.failed + FAILED_PIPELINE.encode()),
        ]
    )


async def scrape(store: JobStore) -> str:
    """Return the metrics of all jobs, as the steward counts and prints them."""
    numbers = await count_jobs(store)
    body = metrics_page(lambda: read_metrics(OF_ALL_JOBS, numbers))({}).body
    return body if isinstance(body, str) else body.decode()


def subject_of(about: str) -> str:
    """Return the subject of a finding as in TROUBLES, where a queue stands for its jobs."""
    return re.sub(r"^job ", "queue ", about.partition(":")[0])


def missed_by_metrics(text: str) -> set[str]:
    """Return the TROUBLES that a scrape does not show."""
    lines = set(text.splitlines())
    return {subject for subject, series in TROUBLES.items() if f"{series} 1.0" not in lines}


@contextmanager
def _console(endpoints: str, port: int) -> Iterator[Callable[[str], bytes]]:
    def get(path: str) -> bytes:
        with urlopen(f"http://127.0.0.1:{port}/api/v1/{path}", timeout=120) as reply:
            return bytes(reply.read())

    command = [*COMMAND, "console", "--endpoints", endpoints, "--listen", f"127.0.0.1:{port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline(), "the console has not started"
            yield get
        finally:
            process.terminate()


def _processor_s() -> float:
    """Return the CPU time of this process and all below it, also of those that have ended."""
    own = psutil.Process()
    return float(sum(sum(each.cpu_times()[:4]) for each in (own, *own.children(recursive=True))))


def measure(endpoints: str, port: int) -> dict[str, dict[str, float]]:
    """Return the shortest of three times of each report, and the size of the list."""
    figures: dict[str, dict[str, float]] = {}

    @contextmanager
    def timed(name: str) -> Iterator[None]:
        used_s, began_s = _processor_s(), time.perf_counter()
        yield
        taken = {"s": time.perf_counter() - began_s, "s of CPU": _processor_s() - used_s}
        before = figures.get(name, taken)
        figures[name] = {unit: min(each, before[unit]) for unit, each in taken.items()}

    def check(report: str, missed: Iterable[str]) -> None:
        assert not missed, f"{report} misses {sorted(missed)}"

    async def scrapes() -> None:
        async with aio.connect(endpoints, timeout=120) as client:
            for name in ("metrics", "metrics again"):
                with timed(name):
                    text = await scrape(JobStore(client))
                check(name, missed_by_metrics(text))

    for _ in range(3):
        with timed("doctor"):
            command = [*COMMAND, "doctor", "--endpoints", endpoints]
            said = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        serious = [line for line in said.splitlines() if not line.startswith("note")]
        check("doctor", TROUBLES.keys() - {subject_of(line[9:].lstrip()) for line in serious})
        forget_decoded()
        asyncio.run(scrapes())
        with _console(endpoints, port) as get:
            get("queues/default")  # it is connected
            with timed("list of schedules"):
                page = get("schedules?limit=100")
            figures["list of schedules"]["kB"] = len(page) / 1000
            with timed("search in them"):
                assert json.loads(get("schedules?search=zz-late"))["count"] == 1
            with timed("overview"):
                needs = json.loads(get("overview"))["needs"]
            check("overview", TROUBLES.keys() - {f"{it['kind']} {it['name']}" for it in needs})
    return figures


@click.command()
@click.option("--queues", type=int, default=10_000)
@click.option("--schedules", type=int, default=20_000)
@click.option("--jobs", type=int, default=200_000)
@click.option("--limits", is_flag=True, help="The jobs wait for a limit of their tenant.")
@click.option("--base-port", type=int, default=26900)
@click.option("-w", "form", type=click.Choice(["table", "json"]), default="table")
def main(queues: int, schedules: int, jobs: int, limits: bool, base_port: int, form: str) -> None:
    """Time the reports on a cluster of one member, in which no worker takes the jobs."""

    async def prepare() -> None:
        async with aio.connect(cluster.endpoints, timeout=120) as client:
            await fill(JobStore(client), queues, schedules, jobs, limits)
            await plant(JobStore(client))

    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        cluster = CoordCluster(Path(folder), base_port, 1)
        cluster.start()
        try:
            asyncio.run(prepare())
            figures = measure(cluster.endpoints, base_port + 9)
        finally:
            cluster.stop()
    lines = (
        f"{name:18}" + "".join(f"{each:8.2f} {unit}" for unit, each in taken.items())
        for name, taken in figures.items()
    )
    click.echo(json.dumps(figures) if form == "json" else "\n".join(lines))


if __name__ == "__main__":
    main()
