"""The roll of live workers: entries, names, orders, stacks."""

import asyncio
import os
import signal
from pathlib import Path

import msgspec
import pytest
from structlog.testing import capture_logs

from coord.errors import ErrorCode, Unavailable
from coord.testing.local import LocalClient, LocalCluster, LocalSession, in_loop, settle
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.running_worker import DEADLINE_S, ended, shows, working
from coord.workers.worker.membership.registration import Registration
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker_registry import (
    WorkerCommand,
    WorkerEntry,
    read_command,
    read_entry,
    read_live_workers,
    send_command,
)

PLACES = Places()
ENTRY = WorkerEntry("w", "host", 1, "1.0", ("default",), 2)


def obey_nothing(order: WorkerCommand) -> None:
    raise AssertionError(order)


@in_loop
async def test_a_worker_is_registered_as_long_as_its_session_lasts() -> None:
    client = LocalCluster().client()
    async with client.session() as session:
        await Registration(client, session, PLACES, lambda: ENTRY, obey_nothing).enter()
        assert await read_live_workers(client, PLACES) == [ENTRY]
    assert await read_live_workers(client, PLACES) == []


@pytest.mark.parametrize(
    ("version", "waits"), [("0.9.0", True), ("0.12.0", True), ("0.13.0", False), ("1.0", False)]
)
@in_loop
async def test_a_worker_takes_no_jobs_alongside_one_that_is_too_old(
    version: str, waits: bool
) -> None:
    client = LocalCluster().client()
    other = msgspec.structs.replace(ENTRY, name="old", version=version)
    await client.put(PLACES.workers + b"old", msgspec.json.encode(other))
    async with client.session() as session:
        registration = Registration(client, session, PLACES, lambda: ENTRY, obey_nothing)
        with capture_logs() as logs:
            entering = asyncio.create_task(registration.enter())
            await settle()
        assert entering.done() is not waits
        assert any(f"runs coord {version}" in each["event"] for each in logs) is waits
        await client.delete(PLACES.workers + b"old")
        assert await entering


@in_loop
async def test_a_second_worker_of_a_name_waits_until_the_first_is_gone() -> None:
    client = LocalCluster().client()
    second = msgspec.structs.replace(ENTRY, pid=2)
    async with client.session() as waits:
        async with client.session() as session:
            await Registration(client, session, PLACES, lambda: ENTRY, obey_nothing).enter()
            late = Registration(client, waits, PLACES, lambda: second, obey_nothing)
            entering = asyncio.create_task(late.enter())
            await settle()
            assert not entering.done()
        assert await entering
        assert await read_live_workers(client, PLACES) == [second]


@in_loop
async def test_orders_reach_a_live_worker_once_and_old_ones_do_not() -> None:
    client = LocalCluster().client()
    obeyed: list[WorkerCommand] = []
    assert await send_command(client, PLACES, "w", WorkerCommand.STOP) == 0
    await client.put(PLACES.order("w"), WorkerCommand.STOP.value)
    async with client.session() as session:
        registration = Registration(client, session, PLACES, lambda: ENTRY, obeyed.append)
        await registration.enter()
        following = asyncio.create_task(registration.follow_commands())
        assert await send_command(client, PLACES, "w", WorkerCommand.DRAIN) > 0
        await client.put(PLACES.order("w"), "nonsense")
        await settle()
        following.cancel()
    assert obeyed == [WorkerCommand.DRAIN]
    assert not (await client.get(PLACES.order("w"))).kvs


@in_loop
async def test_an_unreceived_order_is_deleted_with_its_worker() -> None:
    client = LocalCluster().client()
    async with client.session() as session:
        await Registration(client, session, PLACES, lambda: ENTRY, obey_nothing).enter()
        assert await send_command(client, PLACES, "w", WorkerCommand.DRAIN) > 0
        assert (await client.get(PLACES.order("w"))).kvs
    assert not (await client.get(PLACES.order("w"))).kvs


def test_values_that_are_neither_entry_nor_order_are_passed_over() -> None:
    assert read_entry(b"no entry") is None
    assert read_command(b"no order") is None
    assert read_command(b"\xff") is None


@in_loop
async def test_shutdown_urgency_only_increases() -> None:
    notice = Shutdown()
    waiting = asyncio.create_task(notice.at_least(Urgency.STOP))
    notice.request(Urgency.DRAIN)
    await settle()
    assert not waiting.done()
    notice.request(Urgency.NOW)
    await waiting
    notice.request(Urgency.DRAIN)
    assert notice.urgency is Urgency.NOW


@pytest.mark.integration
@in_loop
async def test_a_worker_waiting_for_its_name_can_be_stopped(app: str) -> None:
    client = LocalCluster().client()
    async with client.session() as session:
        await client.put(PLACES.workers + b"w", b"other", lease=session.lease)
        async with asyncio.timeout(DEADLINE_S), working(client, app) as worker:
            while not worker.pids:
                await settle()


class OutOfReach(LocalClient):
    """A cluster that cannot be reached."""

    tries = 0

    def session(self, *, ttl: float = 10, **options: object) -> LocalSession:
        self.tries += 1
        raise Unavailable("nobody there", ErrorCode.TIMED_OUT)


@pytest.mark.integration
@in_loop
async def test_a_worker_without_a_cluster_retries_until_it_is_stopped(app: str) -> None:
    client = OutOfReach(LocalCluster())
    async with asyncio.timeout(DEADLINE_S), working(client, app):
        while client.tries < 2:
            await settle()


@pytest.mark.integration
@in_loop
async def test_term_sent_to_a_whole_group_leaves_the_jobs_to_the_worker(
    app: str, tmp_path: Path
) -> None:
    store = JobStore(LocalCluster().client())
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    job = await store.enqueue("default", Job("read", {"pipe": str(pipe)}, attempts_max=1))
    async with working(store.client, app) as worker:
        await shows(store, "reading")
        for pid in worker.pids:
            os.kill(pid, signal.SIGTERM)
        await asyncio.to_thread(pipe.write_text, "read")
        assert (await store.wait(job)).state is State.DONE


@pytest.mark.integration
@in_loop
async def test_two_workers_share_a_queue_and_each_job_ends_once(app: str) -> None:
    cluster = LocalCluster()
    store = JobStore(cluster.client())
    async with (
        working(cluster.client(), app, name="a", slots=2) as first,
        working(cluster.client(), app, name="b", slots=2) as second,
    ):
        for _ in range(3):
            jobs = [await store.enqueue("default", Job("noop")) for _ in range(50)]
            async with asyncio.timeout(DEADLINE_S):
                endings = [await store.wait(job) for job in jobs]
            assert {ending.attempt for ending in endings} == {1}
        await ended(store, Job("double", {"number": 1}))
        assert first.tally.done + second.tally.done == 151
