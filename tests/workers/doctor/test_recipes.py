"""What the doctor and the alerts report about queues, partitioners, services and settings."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any

import msgspec
import pytest

from coord.client import ops
from coord.client.auth import permission
from coord.doctor.finding import Finding
from coord.recipes import Config, Consumer, IdQueue, Instance, Partitioner, Present, Queue, Registry
from coord.recipes.parts.declarations import (
    RUNNING_TTL_S,
    Declaration,
    RecipeKind,
    read_declarations,
)
from coord.recipes.registry import encode
from coord.recipes.services.records import Marks, Unhealthy, with_marks
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.alerts.check import run_check
from coord.workers.doctor import declared_recipes
from coord.workers.doctor.acknowledgements import is_within
from coord.workers.doctor.problems import ProblemStore
from coord.workers.doctor.recipe_findings import DRAIN_FORGOTTEN_MS, find_recipe_findings
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_overview
from coord.workers.testing.hand_timer import HandTimer


class Site:
    def __init__(self) -> None:
        self.cluster = LocalCluster()
        self.client = self.cluster.client()
        self.timer = HandTimer()
        self.store = JobStore(self.client, timer=self.timer)

    async def findings(self) -> list[Finding]:
        await settle()
        return await find_recipe_findings(self.store.job_space, await read_overview(self.store))

    async def problems(self) -> list[str]:
        found = await self.findings()
        return [f"{finding.about} {finding.problem}" for finding in found if finding.problem]

    async def kill_all(self) -> None:
        await settle()
        for session in self.cluster.sessions:
            session.stall()
        self.cluster.advance(by=RUNNING_TTL_S + 1)


async def bury_next(site: Site, queue: Queue) -> str:
    async with site.client.session() as session:
        consumer = Consumer(queue, session, "me")
        (item,) = await consumer.try_take()
        await consumer.bury(item, "card 4111 was declined")
    return item.id


@in_loop
async def test_dead_items_are_an_alert_until_acknowledged_and_again_for_a_new_one() -> None:
    site = Site()
    queue = Queue(site.client, "billing/refunds/")
    for body in ("a", "b"):
        await queue.put(body)
    item = await bury_next(site, queue)
    alert = (await run_check(site.store)).alerts["items/billing/refunds//dead_items"]
    assert f"coord items revive --prefix=billing/ refunds {item}" in alert.text
    assert "4111" not in alert.text
    problems = ProblemStore(site.store)

    async def find() -> Finding:
        return next(each for each in await problems.list() if each.problem == "dead_items")

    await problems.acknowledge([await find()])
    assert (await find()).acknowledged_by
    await queue.discard(item)
    assert await site.problems() == []
    await bury_next(site, queue)
    assert not (await find()).acknowledged_by


@in_loop
async def test_a_dead_awaited_item_is_reported_with_the_command_that_releases_the_rest() -> None:
    site = Site()
    queue = IdQueue(site.client, "queues/migration/")
    await queue.gate.declare(Present("queues/migration/", "backup"))
    await queue.put("drop the tables", name="drop")
    await queue.put("back up", name="backup")
    item = await bury_next(site, queue)
    (finding,) = await site.findings()
    assert (finding.severity.value, finding.problem) == ("error", "blocked")
    assert f"without it: coord items discard migration {item}" in finding.text
    await queue.discard(item)
    assert await site.problems() == []


@pytest.mark.parametrize("is_killed", [False, True])
@in_loop
async def test_failing_items_and_the_items_of_killed_members_are_reported(is_killed) -> None:
    site = Site()
    partitioner = Partitioner(site.client, "logs/", "me")
    for item in ("good", "bad"):
        await partitioner.add(item)

    async def collect(share: Any) -> None:
        if share.item == "bad":
            raise ConnectionRefusedError("no route")

    running = asyncio.create_task(partitioner.run(collect))
    await settle(200)
    (finding,) = await site.findings()
    assert (finding.problem, "bad: " in finding.detail) == ("failing", True)
    if is_killed:
        await site.kill_all()
        assert await site.problems() == ["partitioner logs/ unheld"]
        (finding,) = await site.findings()
        assert finding.remedy[-1].endswith("coord acknowledge --for 7d partitioner logs/")
    running.cancel()
    await asyncio.wait([running])
    assert await site.problems() == []


@in_loop
async def test_a_service_without_instances_is_reported_if_they_died_or_are_needed() -> None:
    site = Site()
    registry = Registry(site.client)
    unavailable = ["service services/search/ unavailable"]
    async with registry.register("search", Instance("10.0.0.7:80")):
        assert await site.problems() == []
    assert await site.problems() == []
    async with registry.follow("search"):
        assert await site.problems() == unavailable
    assert await site.problems() == []
    async with Declaration(site.client, RecipeKind.INSTANCE, b"services/search/"):
        await site.kill_all()
        assert await site.problems() == unavailable


async def serve(site: Site) -> None:
    async with Registry(site.client).register("search", Instance("a:1"), ttl=5):
        await asyncio.Future()


async def collect_logs(site: Site) -> None:
    async def collect(_: object) -> None:
        await asyncio.Future()

    partitioner = Partitioner(site.client, "logs/", "me", ttl=5)
    await partitioner.add("machine")
    await partitioner.run(collect)


async def start(program: Any, site: Site) -> asyncio.Task[None]:
    running = asyncio.create_task(program(site))
    await settle(200)
    return running


async def stop(running: asyncio.Task[None]) -> None:
    running.cancel()
    await asyncio.wait([running])


PROGRAMS = pytest.mark.parametrize(
    ("program", "kind", "prefix"),
    [
        (serve, RecipeKind.INSTANCE, b"services/search/"),
        (collect_logs, RecipeKind.PARTITIONER, b"logs/"),
    ],
    ids=["instance", "partitioner"],
)


@PROGRAMS
@in_loop
async def test_a_normal_end_soon_after_a_crash_is_not_reported(program, kind, prefix) -> None:
    site = Site()
    async with Declaration(site.client, kind, prefix):  # what is left of the killed program
        await stop(await start(program, site))
        await site.kill_all()
        assert await site.problems() == []


@PROGRAMS
@in_loop
async def test_a_program_that_rejoins_after_the_last_end_has_not_ended(
    program, kind, prefix
) -> None:
    site = Site()
    rejoining = await start(program, site)
    (membership,) = (session for session in site.cluster.sessions if session.ttl_ms == 5_000)
    async with Declaration(site.client, kind, prefix, members=b"empty/"):
        await settle()
    assert [each.has_ended for each in await read_declarations(site.client, prefix)] == [True]
    membership.stall()
    site.cluster.advance(by=6)
    membership.wake()
    await settle(200)
    assert [each.has_ended for each in await read_declarations(site.client, prefix)] == [False]
    await stop(rejoining)


@in_loop
async def test_a_drain_becomes_a_problem_after_a_day() -> None:
    site = Site()
    registry = Registry(site.client)
    async with AsyncExitStack() as stack:
        for address in ("a:1", "b:1"):
            await stack.enter_async_context(registry.register("search", Instance(address)))
        drain = await registry.drain("search", "a:1", permanent=True)
        site.timer.advance(drain.since_unix_ms - site.timer.now_unix_ms())
        (finding,) = await site.findings()
        assert (finding.problem, "service undrain search a:1" in finding.text) == ("", True)
        site.timer.advance(DRAIN_FORGOTTEN_MS)
        assert await site.problems() == ["service services/search/ drained"]
        await registry.drain("search", "b:1", force=True)
        assert "service services/search/ unavailable" in await site.problems()


@in_loop
async def test_unhealthy_instances_are_a_problem_only_if_all_are() -> None:
    site = Site()
    await Declaration(site.client, RecipeKind.INSTANCE, b"services/db/").refresh()
    await site.client.put("services/db/b:1", encode(Instance("b:1")))
    for address, problems in (("a:1", []), ("b:1", ["service services/db/ unhealthy"])):
        value = with_marks(encode(Instance(address)), Marks(unhealthy=Unhealthy(0, "failed")))
        await site.client.put(f"services/db/{address}", value)
        assert (len(await site.findings()), await site.problems()) == (1, problems)


class Pool(msgspec.Struct):
    size: int = 1


@in_loop
async def test_misspelt_settings_are_reported_while_their_program_runs() -> None:
    site = Site()
    config = Config(site.client, "config/shop/")
    config.setting("max_items", int, 10)
    config.setting("pool", Pool, Pool())
    for name, value in (("max_itmes", "5"), ("banner", "sale"), ("pool", '{"szie": 5}')):
        await site.client.put(f"config/shop/{name}", value)
    async with config:
        assert await site.problems() == [
            "setting config/shop/max_itmes misspelt",
            "setting config/shop/pool misspelt",
        ]
        assert "coord config set shop max_items VALUE" in (await site.findings())[0].text
        await config.set("max_items", 5)
        assert await site.problems() == ["setting config/shop/pool misspelt"]
    assert await site.problems() == []


@in_loop
async def test_a_user_is_told_only_about_recipes_that_it_may_read(monkeypatch) -> None:
    site = Site()
    for prefix in ("queues/ours/", "queues/theirs/", "queues/listed/"):
        await (queue := Queue(site.client, prefix)).put("a")
        await bury_next(site, queue)

    async def user_of(_: object) -> str:
        return "ann"

    async def permissions_of(_: object) -> list[Any]:
        prefixes = ("queues/ours/", "coord.recipes/queues/listed/")
        return [permission("read", prefix, prefix=True) for prefix in prefixes]

    monkeypatch.setattr(declared_recipes, "user_of", user_of)
    monkeypatch.setattr(declared_recipes, "permissions_of", permissions_of)
    found = [(finding.about, finding.problem) for finding in await site.findings()]
    assert found == [("items queues/ours/", "dead_items"), ("recipe queues/listed/", "")]


@in_loop
async def test_the_cost_does_not_grow_with_the_items() -> None:
    class Counting(LocalClient):
        requests = 0
        keys = 0

        def _read(self, op: Any, kind: Any) -> Any:
            reply = super()._read(op, kind)
            self.requests += 1
            self.keys += sum(len(each.kvs) for each in getattr(reply, "replies", [reply]))
            return reply

    site = Site()
    overview = await read_overview(site.store)
    for kind, prefix in (("partitioner", b"logs/"), ("queue", b"q/"), ("instance", b"services/a/")):
        await Declaration(site.client, RecipeKind(kind), prefix).refresh()
    for place in ("logs/items", "logs/errors", "q/dead"):
        for start in range(0, 10_000, 500):
            puts = [ops.put(f"{place}/{number}") for number in range(start, start + 500)]
            await site.client.txn(success=puts)
    for number in range(1_000):
        await site.client.put(f"services/a/h{number}:1", encode(Instance(f"h{number}:1")))
    client = Counting(site.cluster)
    findings = await find_recipe_findings(JobStore(client).job_space, overview)
    assert [finding.summary.count("10,000") for finding in findings] == [1, 1]
    assert client.requests <= 25
    assert client.keys <= 1_050


@pytest.mark.parametrize("kind", [RecipeKind.INSTANCE, RecipeKind.PARTITIONER])
@in_loop
async def test_an_acknowledged_outage_does_not_cover_the_next_one(kind: RecipeKind) -> None:
    site = Site()
    await site.client.put("logs/items/machine")
    extents = []
    for _ in range(2):
        async with Declaration(site.client, kind, b"logs/"):
            await site.kill_all()
            (finding,) = await site.findings()
            extents.append(finding.extent)
    assert not is_within(extents[1], extents[0])
