"""A stream of watches whose member is played by the test: slow, behind, or refusing."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any, cast

import pytest

from coord import aio
from coord.client.watch import WatchFeed
from coord.errors import ErrorCode, error_from
from coord.gateway.caller import Caller
from coord.gateway.faults import Code, Fault
from coord.gateway.member import Member
from coord.gateway.messages import etcdserverpb
from coord.gateway.rpc.watch import Watch
from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.testing.local import in_loop, settle


class Scene:
    """A stream, and the client of the cluster behind it."""

    def __init__(self) -> None:
        self.feeds: list[WatchFeed] = []
        self.requested: list[int] = []
        self.heard: list[Any] = []
        self.member = Member(cast(aio.Client, self), None)
        self._requests: asyncio.Queue[Any] = asyncio.Queue()
        self.serving = asyncio.create_task(self._serve())

    def watch(self, key: bytes, **options: object) -> aio.Watch:
        self.feeds.append(WatchFeed(60_000, str))
        self.feeds[-1].request_progress = self.requested.append
        return aio.Watch(self.feeds[-1])

    async def status(self, endpoint: str | None) -> None:
        raise error_from(ErrorCode.TIMED_OUT)

    async def _serve(self) -> None:
        async def requests() -> AsyncIterator[list[Any]]:
            while True:
                yield [await self._requests.get()]

        caller = Caller(cast(aio.Client, self), self.member, cast(Any, None))
        async for encoded in Watch().watch(requests(), caller):
            self.heard.append(etcdserverpb.WatchResponse.FromString(encoded))

    async def say(self, **request: object) -> None:
        self._requests.put_nowait(etcdserverpb.WatchRequest(**request))
        await settle()

    async def told(self) -> list[tuple[int, int]]:
        """Return the watch and the revision of each new response."""
        await settle()
        heard, self.heard = self.heard, []
        assert not any(each.canceled for each in heard)
        return [(each.watch_id, each.header.revision) for each in heard]


@contextlib.asynccontextmanager
async def watching(count: int, since: int = 0) -> AsyncIterator[Scene]:
    """Request watches; the member confirms them if there is a revision."""
    scene = Scene()
    for number in range(count):
        await scene.say(create_request={"key": b"k"})
        if since:
            scene.feeds[-1].stands(since)
            assert await scene.told() == [(number, since)]
    yield scene
    scene.serving.cancel()
    await asyncio.wait({scene.serving})


def change(feed: WatchFeed, revision: int) -> None:
    kv = KeyValue(b"k", b"", revision, revision, 1)
    feed.push((Event(EventKind.PUT, Cause.WRITTEN, kv),), revision, ())


@in_loop
async def test_a_new_watch_names_its_own_revision_although_the_gateway_knows_a_newer() -> None:
    async with watching(1) as scene:
        scene.member.saw(20)
        scene.feeds[0].stands(10)
        assert await scene.told() == [(0, 10)]


@in_loop
async def test_a_watch_waits_for_a_member_for_any_time() -> None:
    async with watching(1) as scene:
        scene.feeds[0].end(error_from(ErrorCode.TIMED_OUT))
        assert await scene.told() == []
        scene.feeds[1].stands(10)
        assert await scene.told() == [(0, 10)]


@in_loop
async def test_watches_abandoned_during_creation_are_cancelled_in_the_cluster() -> None:
    async with watching(3) as scene:
        await scene.say(cancel_request={"watch_id": 1})
        assert [feed.ended for feed in scene.feeds] == [False, True, False]
    assert all(feed.ended for feed in scene.feeds)


@in_loop
async def test_progress_is_requested_and_waits_for_every_watch() -> None:
    async with watching(2, since=10) as scene:
        scene.member.saw(12)
        await scene.say(progress_request={})
        assert scene.requested == [12, 12]
        scene.feeds[0].push((), 14, ())
        assert await scene.told() == []
        scene.feeds[1].push((), 13, ())
        assert await scene.told() == [(-1, 13)]


@in_loop
async def test_progress_is_never_behind_an_event_that_was_sent() -> None:
    async with watching(2, since=10) as scene:
        await scene.say(progress_request={})
        change(scene.feeds[0], 15)
        scene.feeds[1].push((), 12, ())
        assert await scene.told() == [(0, 15), (0, 15), (1, 12)]


@in_loop
async def test_a_stream_that_outlives_its_token_ends_so_that_clients_resume() -> None:
    async with watching(1, since=10) as scene:
        scene.feeds[0].end(error_from(ErrorCode.LOG_IN_FAILED))
        assert await scene.told() == []
        with pytest.raises(Fault) as found:
            await scene.serving
        assert found.value.code is Code.UNAVAILABLE
