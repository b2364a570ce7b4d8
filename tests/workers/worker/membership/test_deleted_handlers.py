"""A deleted handler's subscription goes, and no other does."""

from pathlib import Path

import msgspec
import pytest

from coord.client import ops
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop
from coord.workers.child_protocol import Loaded
from coord.workers.events.subscription import Subscription, read_subscriptions, subscribe_ops
from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.worker.membership import deleted_handlers
from coord.workers.worker.membership.deleted_handlers import (
    ABSENT_CHECKS,
    DeletedHandlers,
    HandlerOwner,
)
from coord.workers.worker_registry import WorkerFunctions

GOLDEN = Path(__file__).parents[3] / "golden/handler-owner-level-9.json"
PAGE = Subscription(("job.dead",), ("*",), Job("page"), "event", "default", 4)
OLD = Loaded({"charge": "child", "page": "child"}, subscriptions=(PAGE,), source="app.shop")
NEW = Loaded({"charge": "child"}, source="app.shop")


async def subscribed_space():
    space = JobSpace(LocalCluster().client(), Places(), WallTimer())
    await space.client.txn(success=subscribe_ops(space.places, PAGE))
    await DeletedHandlers(space, lambda: OLD).check(["page"])
    return space


async def remaining_after(space, loaded, checks=ABSENT_CHECKS):
    handlers = DeletedHandlers(space, lambda: loaded)
    for _ in range(checks):
        await handlers.check(["page"])
    return list(await read_subscriptions(space.client, space.places))


@in_loop
async def test_a_release_without_the_handler_removes_it_after_a_while():
    space = await subscribed_space()
    assert await remaining_after(space, NEW, ABSENT_CHECKS - 1) == ["page"]
    assert await remaining_after(space, NEW) == []
    assert not (await space.client.get(space.places.handler_owner("page"))).kvs


@pytest.mark.parametrize(
    "loaded",
    [
        OLD,
        Loaded({"charge": "child"}, source="app.mail"),
        Loaded({"send": "child"}, source="app.shop"),
    ],
)
@in_loop
async def test_another_application_leaves_it(loaded):
    assert await remaining_after(await subscribed_space(), loaded) == ["page"]


@in_loop
async def test_it_stays_while_a_live_worker_has_the_handler(monkeypatch):
    async def read_worker_functions(client, places):
        return [WorkerFunctions(None, KnownFunctions(functions={"page": Parameters()}))]

    monkeypatch.setattr(deleted_handlers, "read_worker_functions", read_worker_functions)
    assert await remaining_after(await subscribed_space(), NEW) == ["page"]


@in_loop
async def test_the_stored_owner_keeps_its_form():
    stored = GOLDEN.read_bytes().strip()
    assert msgspec.json.encode(msgspec.json.decode(stored, type=HandlerOwner)) == stored
    space = await subscribed_space()
    await space.client.txn(success=[ops.put(b"coord/release/@handler/page", stored)])
    assert await remaining_after(space, Loaded({"refund": "child"}, source="app.shop")) == []
