"""A change of a schedule counts, also if it overtakes the answer to the steward's last read."""

import asyncio
from collections.abc import Iterable

from coord.protocol.requests import Compare, TxnOp, TxnReply
from coord.testing.local import LocalClient, LocalCluster, settle
from coord.workers.schedules.schedule import Cron
from simulation.jobs.harness.schedule_world import (
    MINUTE_MS,
    MINUTELY,
    START_UNIX_MS,
    ScheduleWorld,
    in_world,
    minutely,
)


class _Slow(LocalClient):
    """Holds back the answers to its first two transactions, until their events are set."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__(cluster)
        self.held: list[asyncio.Event] = []

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        reply = await super().txn(compare, success, failure)
        if len(self.held) < 2:
            self.held.append(asyncio.Event())
            await self.held[-1].wait()
        return reply

    async def answer(self, *order: int) -> None:
        await settle()
        for number in order:
            self.held[number].set()
            await settle()


@in_world
async def test_a_late_answer_does_not_pause_a_resumed_schedule(world: ScheduleWorld) -> None:
    client = _Slow(world.cluster)
    await world.steward(client)
    await world.schedules.set(minutely(paused=True))
    await settle()
    await world.schedules.resume("s")
    await client.answer(1, 0)
    await world.advance(MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:01:00Z"]


@in_world
async def test_a_new_rule_does_not_wait_for_the_time_of_the_old_one(world: ScheduleWorld) -> None:
    client = _Slow(world.cluster)
    await world.steward(client)
    await world.schedules.set(minutely(rule=Cron("@yearly")))
    await settle()
    await world.schedules.set(MINUTELY)
    await client.answer(0, 1)
    await world.advance(MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:01:00Z"]


@in_world
async def test_a_late_answer_does_not_hide_a_backfill(world: ScheduleWorld) -> None:
    client = _Slow(world.cluster)
    await world.steward(client)
    await world.schedules.set(MINUTELY)
    await settle()
    await world.schedules.set(minutely(name="other"))  # with two reads under way, the next waits
    await settle()
    await world.schedules.backfill("s", START_UNIX_MS - MINUTE_MS, START_UNIX_MS)
    await client.answer(0, 1)
    assert await world.dues() == ["2026-11-22T10:00:00Z"]
