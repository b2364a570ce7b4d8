"""An editor who may not write events still edits, and is told of the due times that it drops."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

import coord
import coord.aio
from coord.client.concurrency.tasks import first_of
from coord.testing.local_cluster import started_cluster
from coord.workers import roles
from coord.workers.doctor.missed_runs import read_lost_due_times
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.schedule import Cron, Every, Schedule
from coord.workers.schedules.scheduler.requested_runs import RunRequestChore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.hand_timer import HandTimer
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from simulation.jobs.harness.steward_term import new_term
from tests.workers.console.served import bury

pytestmark = pytest.mark.integration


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
            (lost,) = await read_lost_due_times(JobStore(client).job_space, await store.list())
            assert lost.count == 2
            return missed

    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            request = users_on(0, *user_ops("mia", "mia", *roles.operator(b"coord/", (), ["s"])))
            assert client.txn(request.compare, request.success).succeeded
        assert asyncio.run(edit(cluster.endpoints)) == 3
    assert "3 dropped, as the schedule was changed or removed; no event" in caplog.text


def test_a_role_for_one_schedule_resends_only_its_own_occurrences(tmp_path):
    ids = ["s/2090-01-01T00:00Z", "other/2090-01-01T00:00Z"]

    async def resend(root, mia):
        jobs = JobStore(root)
        for name in ("s", "other"):
            await ScheduleStore(root).set(Schedule(name, Job(name), Cron("@yearly"), queue="mail"))
        store = ScheduleStore(mia)
        for _ in range(2):  # early, and again after that run has failed
            await bury(jobs, "503")
            for dry_run in (True, False):
                result = await store.act_on_occurrences("send", ids, dry_run=dry_run)
                assert [outcome.name for outcome in result.rejected] == ["other"]
        counts = await jobs.counts("mail")
        assert (counts[State.READY], counts[State.DEAD]) == (1, 0)
        console = SimpleNamespace(cluster_user="mia", jobs=JobStore(mia), schedules=store)
        assert await allowed_actions.offered_functions(console, {"s", "other"}) == {"s"}

    async def with_steward(endpoints):
        async with (
            coord.aio.connect(endpoints, user="root", password=ROOT_PASSWORD) as root,
            coord.aio.connect(endpoints, user="mia", password="mia") as mia,
        ):
            steward = RunRequestChore().run(await new_term(root, Places()))
            await first_of(steward, resend(root, mia))

    pytest.importorskip("starlette")
    from coord.workers.console import allowed_actions

    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            request = users_on(0, *user_ops("mia", "mia", *roles.operator(b"coord/", (), ["s"])))
            assert client.txn(request.compare, request.success).succeeded
        asyncio.run(with_steward(cluster.endpoints))
