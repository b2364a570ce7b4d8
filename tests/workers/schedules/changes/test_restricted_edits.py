"""An editor who may not write events still edits, and is told of the due times that it drops."""

import asyncio
from pathlib import Path

import pytest

import coord
import coord.aio
from coord.simulation.cluster.actors.users import user_ops, users_on
from coord.testing.local_cluster import started_cluster
from coord.workers import roles
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.overview.missed_runs import read_lost_dues
from coord.workers.schedules.schedule import Every, Schedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.hand_timer import HandTimer

pytestmark = [pytest.mark.integration, pytest.mark.long]


def test_a_role_for_one_schedule_gets_a_warning_instead_of_the_event(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def edit(endpoints: str) -> int:
        async with await coord.aio.connect(endpoints, user="mia", password="mia") as client:
            timer = HandTimer()
            store = ScheduleStore(client, Places(), timer)
            await store.set(Schedule("s", Job("f"), Every(interval_ms=1_000)))
            timer.advance(3_000)
            await store.pause("s")
            missed = (await store.find("s")).state.missed
            await store.resume("s")
            timer.advance(2_000)
            await store.edit("s", every_ms=5_000)
            (lost,) = await read_lost_dues(JobStore(client).site, await store.list())
            assert lost.count == 2
            return missed

    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            request = users_on(0, *user_ops("mia", "mia", *roles.operator(b"coord/", (), ["s"])))
            assert client.txn(request.compare, request.success).succeeded
        assert asyncio.run(edit(cluster.endpoints)) == 3
    assert "3 dropped, as the schedule was changed or removed; no event" in caplog.text
