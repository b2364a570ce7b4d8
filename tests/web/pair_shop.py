"""A strict application with a job for each of `pairs`, in the framework that FRAMEWORK names.

`play` sends each job its calls as that framework's requests would, in a kit or to real workers.
"""

import asyncio
import json
import os
import sqlite3
from contextlib import ExitStack, closing, suppress
from datetime import timedelta
from pathlib import Path

from coord.testing.local_cluster import wait_for
from coord.workers import (
    App,
    AsyncFlow,
    Backoff,
    Flow,
    Kit,
    Limit,
    Outbox,
    Unique,
    UnknownJob,
    current_job,
)  # fmt: skip
from tests.web.pairs import FAILURES, PAIRS, normal

FRAMEWORK = os.environ["FRAMEWORK"]
SPACE = f"{Path(os.environ['SCRATCH']).name}/"
jobs = {}


def lines_of(name):
    return Path(name).read_text().splitlines() if Path(name).exists() else []


def work(name, number):
    limits = current_job().job.limits
    held = " limit" * ("provider" in limits) + " order" * (f"@order.{name}.ann" in limits)
    failures = sum("failed" in line for line in lines_of(name))
    fails = "retry_for" in PAIRS[name] and number == 1 and failures < FAILURES
    with open(name, "a") as file:
        file.write(f"{number} {'failed' if fails else 'done'}{held}\n")
    if fails:
        raise ConnectionError


def function_of(name, pair):
    def plain(account: str, number: int) -> None:
        work(name, number)

    async def awaiting(account: str, number: int) -> None:
        work(name, number)

    def durable(flow: Flow, account: str, number: int) -> None:
        flow.sleep(seconds=0.01)
        flow.step(work, name, number)

    async def both(flow: AsyncFlow, account: str, number: int) -> None:
        await flow.sleep(seconds=0.01)
        await flow.step(work, name, number)

    made = [[plain, awaiting], [durable, both]]["durable" in pair]["async" in pair]
    made.__name__ = made.__qualname__ = name
    return made


def options_of(name, pair, account="{account}"):
    options = {
        "unique": {"unique": Unique(key=account, policy="keep")},
        "order": {"order": f"{name}.{account}"},
        "limit": {"limits": ["provider"]},
        "retry_for": {"retry_for": timedelta(hours=6), "backoff": Backoff(base=0.01)},
    }
    return {key: value for each in pair for key, value in options.get(each, {}).items()}


class Plain:
    """Calls and connections of the standard library."""

    def __init__(self):
        self.app = App(strict=True, space=SPACE)
        self.outbox = Outbox(self.app, database="sqlite:///shop.db")

    def declare(self, name, pair):
        return self.app.job(**options_of(name, pair))(function_of(name, pair))

    def prepare(self, stack):
        with closing(sqlite3.connect("shop.db")) as database:
            self.outbox.create_table(database)

    def call(self, name, number):
        return jobs[name].call(account="ann", number=number)

    def add(self, name, number):
        with closing(sqlite3.connect("shop.db", timeout=60)) as database, database:
            return self.outbox.add(database, self.call(name, number)).id

    async def add_async(self, name, number):
        import aiosqlite

        async with aiosqlite.connect("shop.db", timeout=60) as database:
            pending = await self.outbox.add_async(database, self.call(name, number))
            await database.commit()
        return pending.id

    def send(self, name, number):
        if "outbox" in PAIRS[name]:
            return self.add(name, number)
        return self.app.enqueue(self.call(name, number)).id

    async def send_async(self, name, number):
        if "outbox" in PAIRS[name]:
            return await self.add_async(name, number)
        return (await self.app.enqueue_async(self.call(name, number))).id

    def request(self, name, number):
        if "async" in PAIRS[name]:
            return asyncio.run(self.send_async(name, number))
        return self.send(name, number)


class Fast(Plain):
    """Handlers of FastAPI, with sessions of SQLAlchemy."""

    def __init__(self):
        from sqlalchemy import create_engine

        self.engine = create_engine("sqlite:///shop.db", connect_args={"timeout": 60})
        self.app = App(strict=True, space=SPACE)
        self.outbox = Outbox(self.app, database=self.engine)

    def prepare(self, stack):
        from fastapi import FastAPI
        from fastapi.testclient import TestClient

        super().prepare(stack)
        web = FastAPI(lifespan=self.app.lifespan)

        @web.post("/False/{name}/{number}")
        def send(name: str, number: int) -> str:
            return str(self.send(name, number))

        @web.post("/True/{name}/{number}")
        async def send_async(name: str, number: int) -> str:
            return str(await self.send_async(name, number))

        self.client = stack.enter_context(TestClient(web))

    def add(self, name, number):
        from sqlalchemy.orm import Session

        with Session(self.engine) as session, session.begin():
            return self.outbox.add(session, self.call(name, number)).id

    async def add_async(self, name, number):
        from sqlalchemy import NullPool
        from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

        engine = create_async_engine("sqlite+aiosqlite:///shop.db?timeout=60", poolclass=NullPool)
        async with AsyncSession(engine) as session, session.begin():
            return (await self.outbox.add_async(session, self.call(name, number))).id

    def request(self, name, number):
        return self.client.post(f"/{'async' in PAIRS[name]}/{name}/{number}").json()


class Django(Plain):
    """Views and tasks of Django; a durable function is a job of the backend's application."""

    def __init__(self):
        from coord.django import get_app

        self.app = get_app()

    def declare(self, name, pair):
        from coord.django import job_options
        from coord.django.framework import MAIN

        if "durable" in pair:
            return super().declare(name, pair)
        options = job_options(**options_of(name, pair, "{kwargs[account]}"))
        return MAIN.root.task(options(function_of(name, pair)))

    def prepare(self, stack):
        """The test has run `migrate`."""

    def call(self, name, number):
        from coord.django import call_of

        if "durable" in PAIRS[name]:
            return super().call(name, number)
        return call_of(jobs[name], account="ann", number=number)

    def add(self, name, number):
        from django.db import transaction

        from coord.django import enqueue_in_transaction

        with transaction.atomic():
            if "durable" in PAIRS[name]:
                return enqueue_in_transaction(jobs[name], account="ann", number=number).id
            return jobs[name].enqueue(account="ann", number=number).id

    async def add_async(self, name, number):
        return (await jobs[name].aenqueue(account="ann", number=number)).id

    def request(self, name, number):
        from django.test import Client

        return Client().post(f"/{'async' in PAIRS[name]}/{name}/{number}").content.decode()

    def urls(self):
        from django.http import HttpResponse
        from django.urls import path

        def send(request, name, number):
            return HttpResponse(self.send(name, number))

        async def send_async(request, name, number):
            return HttpResponse(await self.send_async(name, number))

        return [
            path("False/<name>/<int:number>", send),
            path("True/<name>/<int:number>", send_async),
        ]


shop = {"plain": Plain, "fastapi": Fast, "django": Django}[FRAMEWORK]()
app = shop.app
urlpatterns = shop.urls() if isinstance(shop, Django) else []
jobs.update({name: shop.declare(name, pair) for name, pair in PAIRS.items()})
app.declare_limit("provider", Limit(concurrency=1))


@app.job
def add_to_outbox(name: str) -> None:
    shop.add(name, 1)


for name_, pair_ in PAIRS.items():
    if "schedule" in pair_:
        due = add_to_outbox.call(name_) if "outbox" in pair_ else shop.call(name_, 1)
        app.periodic(timedelta(seconds=3), due, name=name_)


def play(*, in_kit):
    """Write what has become of each pair to `outcome.json`."""
    with ExitStack() as stack:
        kit = stack.enter_context(Kit(app)) if in_kit else None
        shop.prepare(stack)
        app.jobs.pause("default")  # so that the second call meets the first
        unscheduled = [name for name, pair in PAIRS.items() if "schedule" not in pair]
        ids = [shop.request(name, number) for name in unscheduled for number in (1, 2)]

        def is_relayed():
            with suppress(UnknownJob):
                return all([app.handle(each) for each in ids])

        def outcome():
            return {name: normal(pair, lines_of(name)) for name, pair in PAIRS.items()}

        wait_for(lambda: bool(is_relayed()), 120, lambda: "rows are left")
        app.jobs.resume("default")
        if kit:
            kit.advance(seconds=5)
        states = {app.handle(each).wait(timeout=120).state.name for each in ids}
        wait_for(lambda: all(outcome().values()), 0.1 if kit else 120, lambda: str(outcome()))
        Path("outcome.json").write_text(json.dumps({"states": sorted(states), **outcome()}))
