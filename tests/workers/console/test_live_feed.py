"""The live feed: notifications at once, after each change, and when the cluster is lost."""

import asyncio
from functools import partial
from typing import Any

import pytest

from coord.client.ops import Text
from coord.errors import ErrorCode, error_from
from coord.protocol.requests import RangeReply
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.jobs.store import JobStore

pytest.importorskip("starlette")
from coord.workers.console import live_feed


class LosingClient(LocalClient):
    """A client whose requests fail while `is_lost` is set; its open watches stay silent."""

    is_lost = False

    async def get(self, key: Text, **options: Any) -> RangeReply:
        if self.is_lost:
            raise error_from(ErrorCode.NO_LEADER)
        return await super().get(key, **options)

    def watch(self, key: Text, **options: Any) -> Any:
        if self.is_lost:
            raise error_from(ErrorCode.TIMED_OUT)
        return super().watch(key, **options)


@pytest.fixture(autouse=True)
def hurried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_feed, "INTERVAL_S", 0.001)
    monkeypatch.setattr(live_feed, "BUSY_INTERVAL_S", 0.001)
    monkeypatch.setattr(live_feed, "QUIET_S", 0.01)


@in_loop
async def test_listeners_are_notified_at_once_and_after_each_change_of_the_topic() -> None:
    client = LocalCluster().client()
    listening = live_feed.LiveFeed(JobStore(client)).listen("schedules")
    first = (await anext(listening)).number
    waiting = asyncio.ensure_future(anext(listening))
    await client.put("coord/queue/other/ready/1", "no schedule")
    assert not (await asyncio.wait((waiting,), timeout=0.05))[0]
    await client.put("coord/schedule/spec/report", "changed")
    assert (await waiting).number > first
    await listening.aclose()


@in_loop
async def test_listeners_are_notified_when_the_cluster_is_lost_and_when_it_is_back() -> None:
    client = LosingClient(LocalCluster())
    listening = live_feed.LiveFeed(JobStore(client)).listen("jobs")
    assert (await anext(listening)).lost == ""
    client.is_lost = True
    assert "no leader" in (await anext(listening)).lost
    client.is_lost = False
    while (await anext(listening)).lost:
        pass
    await listening.aclose()


@in_loop
async def test_a_member_that_only_opens_watches_does_not_count_as_back() -> None:
    client = LosingClient(LocalCluster())
    client.watch = partial(LocalClient.watch, client)  # type: ignore[method-assign]
    listening = live_feed.LiveFeed(JobStore(client)).listen("jobs")
    await anext(listening)
    client.is_lost = True
    assert (await anext(listening)).lost
    news = asyncio.ensure_future(anext(listening))
    assert not (await asyncio.wait((news,), timeout=0.1))[0]
    client.is_lost = False
    assert not (await news).lost
    await listening.aclose()


@in_loop
async def test_listening_ends_with_the_console() -> None:
    feed = live_feed.LiveFeed(JobStore(LocalCluster().client()))
    listening = feed.listen("all")
    await anext(listening)
    feed.stop()
    assert len([each async for each in listening]) <= 1


@in_loop
async def test_short_requests_share_a_watch_that_ends_after_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client = LocalCluster().client()
    feed = live_feed.LiveFeed(JobStore(client))
    first = await feed.last("schedules")
    assert await feed.last("schedules") == first
    monkeypatch.setattr(live_feed, "LINGER_S", 0)
    await feed.last("schedules")
    await settle()
    assert (await feed.last("schedules")).watch != first.watch


@in_loop
async def test_a_user_who_may_not_watch_is_notified_regularly_and_of_no_outage() -> None:
    def refuse(*_: object, **__: object) -> Any:
        raise error_from(ErrorCode.PERMISSION_DENIED)

    client = LocalCluster().client()
    client.watch = refuse  # type: ignore[method-assign]
    listening = live_feed.LiveFeed(JobStore(client)).listen("jobs")
    assert [(await anext(listening)).lost for _ in range(3)] == ["", "", ""]
    await listening.aclose()
