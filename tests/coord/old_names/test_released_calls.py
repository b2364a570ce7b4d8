"""Inner classes that have changed since 0.2.0, called as in that version."""

import asyncio
from collections import Counter
from typing import Any
from unittest.mock import Mock

import attrs
import pytest

from coord.auth.policy import ANONYMOUS
from coord.node.clients.writes import OWN
from coord.protocol.codec import client_frames
from coord.protocol.frames import WriteFrame
from coord.protocol.model import Cause, KeyValue
from coord.protocol.requests import Put
from coord.store.meter import PAUSE_WORK
from coord.store.mvcc.history import History
from coord.store.mvcc.leases import Leases
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.job import JobId
from coord.workers.jobs.store import JobStore
from simulation.cluster.actors.users import users_on
from simulation.cluster.harness.lone_node import LoneNode
from tests.coord.node.one_of_three import OneOfThree
from tests.releases.interface import resolve

pytestmark = pytest.mark.quick

KV = KeyValue(b"key", b"value", 2, 2, 1)


def drain_of(op: Any) -> Any:
    batch, frame = resolve("coord.node.writes:Drain")(), WriteFrame(5, 1, 1, (op,))
    batch.add(client_frames.encode(frame), frame, OWN, ANONYMOUS)
    return batch


def test_consensus_tells_whether_it_leads() -> None:
    assert LoneNode().node.parts.consensus.leads
    assert not OneOfThree().node.parts.consensus.leads


def test_node_parts_need_no_memory_policy() -> None:
    lone = LoneNode()
    lone.write(Put(b"key", bytes(5000)))
    given = attrs.astuple(lone.node.parts, recurse=False)[:10]
    parts = resolve("coord.node.parts:NodeParts")(*given)
    parts.memory.check_store()
    assert parts.memory.data_bytes > 5000


def test_a_proposer_needs_no_memory_policy_or_host_statistics() -> None:
    lone = LoneNode()
    lone.write(Put(b"first"))
    parts, frontend = lone.node.parts, lone.node._frontend
    own = frontend.proposer
    proposer = resolve("coord.node.proposing:Proposing")(
        parts.settings, parts.consensus, parts.writes, own._time, own._peers, own._report, 0,
        own._guard, parts.applier, parts.directory,
    )  # fmt: skip
    before = parts.consensus.core.last_index
    parts.writes.batch = drain_of(Put(b"second"))
    proposer.send(lone.node._clock.now_ms())
    assert parts.consensus.core.last_index == before + 1


@pytest.mark.parametrize(("op", "expected"), [(Put(b"key"), False), (users_on(0), True)])
def test_screening_tells_of_a_change_of_users_until_it_is_proposed(op, expected) -> None:
    node = LoneNode().node
    authorizer = resolve("coord.node.screening:Screening")(node._connections.guard)
    authorizer.screen(drain_of(op), node.store, node.applied_index, "")
    assert authorizer.changes_users is expected
    authorizer.proposed(node.applied_index + 1)
    assert not authorizer.changes_users


def test_a_replay_needs_no_cache_and_a_footprint_no_writers() -> None:
    replay = resolve("coord.store.loading.replay:Replay")({KV.key: KV}, 2, 0)
    replay.undo([KV.key])
    space = resolve("coord.store.mvcc.keyspace:Keyspace")(replay.history(), Leases(), {KV.key: KV})
    footprint = resolve("coord.store.footprint:Footprint")(space)
    assert (footprint.live_bytes, footprint.changes) == (8, 1)
    assert footprint.held_bytes == footprint.memory_bytes


def test_a_keyspace_calls_its_pause_during_a_long_rollback() -> None:
    space = resolve("coord.store.mvcc.keyspace:Keyspace")(History(1, 0), Leases())
    for number in range(2 * PAUSE_WORK):
        space.write(KeyValue(b"%d" % number, b"", 2, 2, 1), Cause.WRITTEN)
    space.pause = pause = Mock()
    space.rollback()
    assert space.pause is pause
    assert pause.called


def test_a_console_needs_no_statistics_reader() -> None:
    console, store = (
        resolve("coord.workers.console.console:Console"),
        JobStore(LocalCluster().client()),
    )
    usual = console.of(store)
    assert console(store, usual.feed, usual.overviews).statistics._job_space is store.job_space


def test_the_view_of_the_demo_takes_its_fields_by_position() -> None:
    view = resolve("coord.workers.demo.index.view:View")
    assert view((), "", {}, Counter(), (), {}, None, 0, {"w": Mock(stale=3)}).stale == 3


@in_loop
async def test_requests_to_cancel_are_passed_to_a_callback() -> None:
    store, job = JobStore(LocalCluster().client()), JobId("mail", "5" + "0" * 20)
    calls = asyncio.Queue[tuple[str, str]]()
    cancels = resolve("coord.workers.worker.running.job_requests:Cancels")(
        store.client, store.places
    )
    async with cancels, asyncio.timeout(30), asyncio.TaskGroup() as group:
        following = group.create_task(cancels.follow(tell=lambda *args: calls.put_nowait(args)))
        await store.client.put(store.places.cancel(job), "too late")
        assert await calls.get() == (job, "too late")
        following.cancel()
