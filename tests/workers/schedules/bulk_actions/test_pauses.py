"""A pause is a record, and a resume withdraws one; one schedule is an action on one."""

import json
from itertools import permutations
from pathlib import Path

import pytest

from coord.workers.schedules.schedule import Edit, Overlap, decode, encode
from simulation.jobs.harness.schedule_world import ScheduleWorld, in_world
from tests.workers.schedules.bulk_actions.test_actions import created, paused, push

GOLDEN = Path(__file__).parents[3] / "golden" / "schedule-pauses-3.json"
DAY_MS = 86_400_000


@pytest.mark.parametrize("resumed", [*permutations(["ab", "bc", "abc"])])
def test_overlapping_pauses_end_in_any_order(resumed: tuple[str, ...]) -> None:
    @in_world
    async def check(world: ScheduleWorld) -> None:
        await created(world)
        for names in ("ab", "abc", "bc"):
            await world.schedules.act_on_many("pause", [*names])
        for at, names in enumerate(resumed, 1):
            await world.schedules.act_on_many("resume", [*names])
            assert {*await paused(world)} == {*"".join(resumed[at:])}

    check()


@in_world
async def test_resuming_all_after_an_incident_leaves_an_older_pause(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    await store.pause("a", by="ann")
    await store.act_on_many("pause", ["b", "c"])
    for _ in range(2):
        done = await store.act_on_many("resume", [*"abc"], idempotency_key="k")
        assert ([*done.left], await paused(world)) == (["a"], "a")


@in_world
async def test_the_undo_of_a_resume_brings_its_pause_back(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    campaign = await store.act_on_many("pause", ["a", "b"])
    await store.act_on_many("pause", [*"abc"])
    await store.undo_action((await store.act_on_many("resume", [*"abc"])).id)
    await store.undo_action(campaign.id)
    assert await paused(world) == "abc"


@in_world
async def test_one_schedule_gets_the_warnings_of_many(world: ScheduleWorld) -> None:
    store, told = world.schedules, list[str]()
    await store.set(push("a", overlap=Overlap.QUEUE_ALL))
    await store.pause("a", by="ann")
    await store.act_on_many("pause", ["a"], by="bob")
    await world.advance(10 * DAY_MS)
    (plan,) = await store.plan_action("resume", ["a"])
    await store.resume("a", warn=told.append)
    assert (
        told
        == [*plan.warnings]
        == [
            "ann has paused it; that pause ends too",
            "bob has paused it; that pause ends too",
            "pending runs that start now: 10",
        ]
    )


@in_world
async def test_stored_pauses_of_both_releases_mean_what_they_meant(world: ScheduleWorld) -> None:
    """An incident of 0.6.0 covers a and b, and this release has withdrawn a campaign's pause."""
    for key, value in json.loads(GOLDEN.read_text()).items():
        await world.client.put(key, stored := json.dumps(value, separators=(",", ":")).encode())
        if "/history/" in key:
            assert encode(decode(stored, Edit) or Edit("", None)) == stored
    assert await paused(world) == "abc"
    done = await world.schedules.act_on_many("resume", [*"abc"])
    assert (done.done, done.left["c"][:17]) == (("a", "b"), "ann has paused it")
