"""Two people leave dialogs open while a real worker and steward run on the virtual clock.

A model that knows nothing of tokens names what each dialog is about. A confirmation must succeed
exactly if the dialog is still about the same thing. A stop stays the same thing until its work gets
an approval that the dialog has not shown.
"""

import asyncio
import random
from collections import Counter
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest

from coord.workers import App, AsyncFlow, Context, NoRetry, OnSignal
from coord.workers.gates.conditions import Approval, Signal
from coord.workers.gates.gate import Gate
from coord.workers.jobs.job import Job
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.testing.kit import AsyncKit
from tests.workers.console.conftest import ADDRESS

httpx = pytest.importorskip("httpx")
pytest.importorskip("starlette")

STEPS = 120
APPROVAL = Approval("ok")


class Office:
    """A queue, a limit, a gate for batches, and a pipeline that needs an approval."""

    def __init__(self, kit, http, sessions):
        self.sessions = sessions
        self.kit = kit
        self.http = http
        self.pipeline = ""

    async def post(self, path, body, **query):
        return await self.http.post(f"/api/v1{path}", json=body, params=query)

    async def get(self, path):
        return (await self.http.get(f"/api/v1{path}")).json()

    async def start_pipeline(self, gate=APPROVAL):
        calls = (JobTemplate("work", {}),)
        payments = (JobTemplate("pay", {}),)
        stages = (
            Stage("sum", calls),
            Stage("pay", payments, after=("sum",), gate=gate),
        )
        now = datetime.fromtimestamp(self.kit.store.job_space.timer.now_unix_ms() // 1000, UTC)
        self.pipeline = await self.kit.pipelines.start(Pipeline("wages", stages), due=now)

    def requests(self):
        run = f"/pipelines/{self.pipeline}"
        return [
            ("/queues/mail/pause", {}),
            ("/queues/mail/resume", {}),
            ("/gates/truck/signal", {"signal": "go"}),
            ("/limits/sms/set", {"concurrency": 1}),
            ("/limits/sms/set", {"concurrency": 2}),
            (f"{run}/signals", {"name": "ok"}),
            (f"{run}/reject", {"name": "ok", "reason": "no"}),
            (f"{run}/retry", {"stage": "sum", "again": True}),
            (f"{run}/cancel", {}),
        ]

    async def subject(self, path, body):
        """Return what a request would act on now; None if it would have no effect."""
        _, kind, name, action = path.split("/")
        if kind == "queues":
            key = self.kit.store.places.queue(name).shut + b"pause"
            pauses = [kv.mod_revision for kv in (await self.kit.store.client.get(key)).kvs]
            return (not pauses or None) if action == "pause" else (pauses or None)
        if kind == "limits":
            rule = (await self.kit.limits.show(name)).rule
            return None if rule and rule.concurrency == body["concurrency"] else str(rule)
        if kind == "gates":
            gate = await self.get(f"/gates/{name}")
            return gate["state"] if gate["signals"] else None
        run = await self.get(f"/pipelines/{name}/details")
        if action == "cancel":
            prefix = self.kit.pipelines.places.signal(name, "")
            given = (await self.kit.store.client.get(prefix, prefix=True)).kvs
            return {kv.mod_revision for kv in given} if run["state"] == "running" else None
        if action == "retry":
            states = [stage["state"] for stage in run["stages"]]
            return run["retries"], states
        return (run["retries"],) if run["stages"][1]["approvals"] else None

    async def stored(self):
        reply = await self.kit.store.client.get(self.kit.store.places.space, prefix=True)
        return {kv.key: kv.mod_revision for kv in reply.kvs}


@asynccontextmanager
async def open_office():
    from coord.workers.console.application import console_application
    from coord.workers.console.sessions import Sessions

    app = App()

    @app.job(name="work")
    async def work() -> None:
        pass

    @app.job(name="read")
    async def read(file: str) -> None:
        raise OSError(f"cannot read {file!r}")

    @app.job(name="convert")
    async def convert(ctx: Context) -> None:
        for page in range(58):
            ctx.progress(page, 100, "pages")
        raise NoRetry("page 57 is empty")

    @app.job(name="pay")
    async def pay(flow: AsyncFlow) -> None:
        await flow.sleep(200)

    @app.job(name="order")
    async def order(flow: AsyncFlow, number: int = 0) -> None:
        await flow.wait("approved", bool)
        await flow.wait("shipped", str)
        await flow.sleep(200)

    @app.job(name="chat")
    async def chat(flow: AsyncFlow, uses_first: bool) -> None:
        while True:
            await (flow.first(text=OnSignal("message")) if uses_first else flow.wait("message"))

    @asynccontextmanager
    async def open_jobs(*_):
        yield kit.store

    async with AsyncKit(app) as kit, Sessions(open_jobs) as sessions:
        transport = httpx.ASGITransport(console_application(sessions))
        async with httpx.AsyncClient(transport=transport, base_url=ADDRESS) as http:
            http.headers["x-coord-token"] = (await http.get("/api/session")).json()["token"]
            office = Office(kit, http, sessions)
            await kit.gates.set(Gate("truck", Signal("go"), "cargo", "empty"))
            await office.start_pipeline()
            await kit.run()
            yield office


async def play(seed, outcomes):
    choose = random.Random(seed)
    dialogs = {}
    async with open_office() as office:
        for _ in range(STEPS):
            person = choose.choice(("ann", "ben", "time"))
            if person == "time":
                await office.kit.store.enqueue(choose.choice(("mail", "cargo")), Job("work"))
                await office.kit.advance(seconds=choose.choice((1, 90)))
                if (await office.get(f"/pipelines/{office.pipeline}"))["ended"]:
                    await office.start_pipeline()
                    await office.kit.run()
            elif person not in dialogs:
                others = [dialog[:2] for dialog in dialogs.values()]
                path, body = choose.choice(others * 4 + office.requests())
                plan = (await office.post(path, body, preview=True)).json()
                if not plan["refusal"]:
                    dialogs[person] = path, body, plan["token"], await office.subject(path, body)
            else:
                outcomes[await confirm(office, *dialogs.pop(person))] += 1


async def confirm(office, path, body, token, seen):
    subject = await office.subject(path, body)
    before = await office.stored()
    reply = await office.post(path, body, expect=token)
    assert seen is not None, f"{path} was offered without an effect"
    is_stop = path.endswith("/cancel")
    if subject == seen or (is_stop and subject is not None and subject <= seen):
        assert reply.status_code == 200, (path, reply.text)
        if is_stop:
            await office.kit.advance(seconds=1)
        assert await office.subject(path, body) != seen, path
    else:
        assert (reply.status_code, reply.json().get("code")) == (409, "stale_plan"), path
        assert await office.stored() == before, path
    await office.kit.run()
    kind = "stops" if is_stop and subject is not None else path.split("/")[1]
    return kind, reply.status_code


def test_a_confirmation_succeeds_exactly_if_its_dialog_is_still_true():
    outcomes = Counter()
    for seed in range(6):
        asyncio.run(play(seed, outcomes))
    kinds = ("queues", "limits", "gates", "pipelines", "stops")
    assert set(outcomes) == {(kind, status) for kind in kinds for status in (200, 409)}


@pytest.mark.parametrize("number", range(1, 8))
def test_only_one_of_two_simultaneous_confirmations_succeeds(number, monkeypatch):
    from coord.workers.console.operation import Operation

    plan_alone = Operation._plan

    async def race():
        both_planned = asyncio.Barrier(2)
        unplanned = [1, 2]

        async def plan_together(*arguments):
            plan = await plan_alone(*arguments)
            if unplanned and unplanned.pop():
                await both_planned.wait()
            return plan

        async with open_office() as office:
            await office.kit.store.pause("mail")
            path, body = office.requests()[number]
            token = (await office.post(path, body, preview=True)).json()["token"]
            monkeypatch.setattr(Operation, "_plan", plan_together)
            replies = await asyncio.gather(*(office.post(path, body, expect=token) for _ in "ab"))
        return sorted(reply.status_code for reply in replies)

    assert asyncio.run(race()) == [200, 409]


def test_the_overview_lists_durable_functions_that_wait_for_a_signal():
    async def waits():
        async with open_office() as office:
            for number in (20, 21):
                await office.kit.store.enqueue("default", Job("order", {"number": number}))
            await office.kit.run()
            return await office.get("/signal-waits")

    (group,) = asyncio.run(waits())["groups"]
    assert (group["function"], group["signals"], group["count"]) == ("order", ["approved"], 2)
    assert [*group["arguments"].values()] == ["number=20", "number=21"]
