"""A corrected push replaces its waiting run, and a confirmed plan binds each schedule."""

import asyncio
from contextlib import suppress

from coord.errors import Refused, Unavailable
from coord.testing.local import LocalCluster
from coord.workers import Cron, Job, Schedule, ScheduleStore, State
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.store import JobStore
from simulation.jobs.harness.hand_worker import HandWorker
from tests.dates import far_cron, far_day


async def corrected_push(client):
    store = ScheduleStore(client)
    await store.set(Schedule("tea", Job("push", {"text": "wrong"}), Cron(far_cron(9))))
    old = await store.run("tea", due=far_day(2025))
    await store.edit("tea", args={"text": "right"})
    return store, old


class DyingClient:
    """A client whose process dies after some transactions."""

    def __init__(self, client, txns_left):
        self._client = client
        self._txns_left = txns_left

    def __getattr__(self, name):
        return getattr(self._client, name)

    async def txn(self, *arguments, **options):
        self._txns_left -= 1
        if self._txns_left < 0:
            raise Unavailable("the process has died")
        return await self._client.txn(*arguments, **options)


def test_a_crash_at_any_point_leaves_exactly_one_job_for_the_occurrence():
    async def texts_after_crash(txns):
        client = LocalCluster().client()
        store, old = await corrected_push(client)
        with suppress(Unavailable):
            await ScheduleStore(DyingClient(client, txns)).resend("tea", old)
        (run,) = await store.unended("tea")
        assert str(run.due.date()) == far_day(2025)
        assert await store.standing("tea") == run.id
        assert (await JobStore(client).counts("default"))[State.READY] == 1
        return (await find(store.job_space, run.id)).job.args["text"]

    texts = [asyncio.run(texts_after_crash(txns)) for txns in range(20)]
    assert (texts[0], texts[-1]) == ("wrong", "right")


def test_a_running_job_is_only_asked_to_stop():
    async def work():
        client = LocalCluster().client()
        store, old = await corrected_push(client)
        async with client.session() as session:
            worker = HandWorker(client, session.lease, store.places.space)
            (held,) = await worker.take()
            assert await store.resend("tea", old) is None
            assert await worker.is_asked_to_end(held)
        assert len(await store.runs("tea")) == 1

    asyncio.run(work())


def test_a_bulk_skip_leaves_out_a_schedule_whose_next_time_was_not_confirmed():
    async def work():
        store = ScheduleStore(LocalCluster().client())
        for name in "ab":
            await store.set(Schedule(name, Job("push"), Cron(far_cron(9))))
        confirmed = {plan.name: plan.target for plan in await store.plan_action("skip", ["a", "b"])}
        await store.skip("b")
        result = await store.act_on_many("skip", ["a", "b"], _confirmed=confirmed)
        assert result.done == ("a",)
        assert isinstance(result.failed["b"], Refused)
        assert [len(listed.skips_unix_ms) for listed in await store.list()] == [1, 1]

    asyncio.run(work())
