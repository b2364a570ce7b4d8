"""A customer with 10,000 jobs of all kinds is cancelled while real workers are killed."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from coord.cli.main import main
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Context, Flow, NoRetry, Outbox, State, Unique
from tests.violations import guaranteed
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.campaign, pytest.mark.timeout(600)]
TAG = "customer:{customer}"
FOLDER = "DEPARTED_CUSTOMER_FOLDER"
# For each hundred jobs of a customer.
SHARES = {
    "ready": 40, "ordered": 10, "delayed": 10, "spawned": 20, "keyed": 10, "child": 3, "dead": 2,
    "row": 5,
}  # fmt: skip


class Shop:
    def __init__(self, folder, endpoints=None):
        self.app = app = App(endpoints)
        self.outbox = Outbox(app, database=f"sqlite:///{folder}/shop.db")

        def record(ctx, customer, name):
            with (folder / "effects").open("a") as effects:
                effects.write(f"{time.time()} {ctx.id} {customer} {name}\n")

        @app.job(name="send", tags=TAG)
        async def send(ctx: Context, customer: str, name: str) -> None:
            if name.startswith("dead") and not (folder / "repaired").exists():
                raise NoRetry("gone")
            record(ctx, customer, name)
            if customer == "acme":  # so that most of its jobs still wait at the cancellation
                await asyncio.sleep(0.5)

        @app.job(name="mail", queue="mail")
        async def mail(ctx: Context, customer: str, name: str) -> None:
            record(ctx, customer, name)

        @app.job(name="welcome", tags=TAG, result_ttl=0)
        async def welcome(ctx: Context, customer: str, names: list[str]) -> None:
            keyed = mail.options(unique=Unique(key="{customer}/{name}", policy="keep"))
            job = keyed if names[0].startswith("keyed") else mail
            ctx.spawn(job.call(customer, name) for name in names)

        @app.job(name="sync", tags=TAG)
        def sync(flow: Flow, customer: str, names: list[str]) -> None:
            flow.undo(print)
            flow.fan_out([mail.call(customer, name) for name in names], concurrency=len(names))

        self.send, self.welcome, self.sync = send, welcome, sync


if FOLDER in os.environ:  # in a worker
    app = Shop(Path(os.environ[FOLDER])).app


def list_names(kind, hundreds):
    return [f"{kind}-{number}" for number in range(SHARES[kind] * hundreds)]


def test_a_customer_is_cancelled_and_no_other_loses_a_job(tmp_path):
    hundreds = {"acme": 100, "zenith": 5}

    def start_worker():
        command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", f"{__name__}:app"]
        environment = os.environ | {FOLDER: str(tmp_path), "COORD_ENDPOINTS": cluster.endpoints}
        worker = subprocess.Popen([*command, "-c", "2"], env=environment, stderr=log)
        stack.callback(worker.wait)
        stack.callback(worker.kill)
        return worker

    def for_all(kind, job, size=0):
        for customer, count in hundreds.items():
            names = list_names(kind, count)
            step = size or 1
            for first in range(0, len(names), step):
                yield job.call(customer, names[first : first + step] if size else names[first])

    def read_effects():
        return [line.split() for line in (tmp_path / "effects").read_text().splitlines()]

    def count(queue, *states):
        return sum(jobs.counts(queue)[state] for state in states)

    def wait_for(condition):
        until(
            condition, lambda: str({name: jobs.counts(name) for name in jobs.queues()}), pause_s=0.2
        )

    def total(*kinds):
        return sum(SHARES[kind] for kind in kinds) * sum(hundreds.values())

    with ExitStack() as stack:
        cluster = stack.enter_context(started_cluster(tmp_path, nodes=1))
        log = stack.enter_context((tmp_path / "log").open("ab"))
        db = stack.enter_context(closing(sqlite3.connect(tmp_path / "shop.db", timeout=60)))
        shop = Shop(tmp_path, cluster.endpoints)
        jobs = stack.enter_context(shop.app).jobs
        shop.outbox.create_table(db)
        db.commit()
        (tmp_path / "effects").touch()
        jobs.pause("mail")
        workers = [start_worker(), start_worker()]
        shop.app.enqueue_many(for_all("dead", shop.send))
        for kind in ("spawned", "keyed"):
            shop.app.enqueue_many(for_all(kind, shop.welcome, 50))
        shop.app.enqueue_many(for_all("child", shop.sync, 15))
        wait_for(lambda: count("default", State.DEAD) == total("dead"))
        mails = total("spawned", "keyed", "child")
        wait_for(lambda: count("mail", State.READY, State.PARKED) == mails)

        shop.app.enqueue_many(for_all("delayed", shop.send.options(delay="20s")))
        shop.app.enqueue_many(for_all("ordered", shop.send.options(order="{customer}")))
        shop.app.enqueue_many(for_all("ready", shop.send))
        wait_for(read_effects)
        workers[0].kill()
        for call in for_all("row", shop.send):
            shop.outbox.add(db, call)
        db.commit()
        with ThreadPoolExecutor() as pool:
            start_worker()
            cancellation = pool.submit(jobs.cancel_tagged, "customer:acme")
            wait_for(lambda: cancellation.done() or count("default", State.DONE) > 1_500)
            workers[1].kill()
            result = cancellation.result()
        returned_s = time.time()

        (tmp_path / "repaired").touch()
        replay = ["queue", "replay", "default", "--all", "--yes", "--endpoints", cluster.endpoints]
        assert "replayed 10 jobs" in CliRunner().invoke(main, replay).stdout
        jobs.resume("mail")
        unfinished = (State.READY, State.RUNNING, State.LATER, State.PARKED)
        wait_for(lambda: not db.execute("SELECT count(*) FROM coord_outbox").fetchone()[0])
        wait_for(lambda: not count("default", *unfinished) + count("mail", *unfinished))
        dead_count = count("default", State.DEAD)

    effects = read_effects()
    late = [
        (job_id, name)
        for started_s, job_id, customer, name in effects
        if customer == "acme" and float(started_s) > returned_s
    ]
    names = Counter(name for *_, customer, name in effects if customer == "zenith")
    with guaranteed():
        assert [name for job_id, name in late if result.get(job_id) is not State.RUNNING] == []
        assert names.keys() == {*list_names(kind, hundreds["zenith"]) for kind in SHARES}
    assert (result.descendants, result.spared, result.dead, dead_count) == (3_300, 0, 200, 200)
    assert result.warnings == []
    assert len(result) > 5_000, "most jobs were still waiting"
