"""Actions on many schedules: one record, one undo, and all or nothing."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from coord.errors import Misuse, Refused, Unavailable
from coord.testing.local import settle
from coord.workers.console.overview_cache import OverviewCache
from coord.workers.errors import NothingToUndo, ScheduleChanged
from coord.workers.jobs.job import Job
from coord.workers.schedules.bulk_actions.abandoned_actions import AbandonedActionChore
from coord.workers.schedules.bulk_actions.action_records import ALIVE_MS, OpenAction
from coord.workers.schedules.keys import ALL_OR_NOTHING
from coord.workers.schedules.schedule import Cron, Overlap, Schedule, encode
from coord.workers.schedules.scheduler.requested_runs import StopRequest
from coord.workers.schedules.scheduler.unfinished_runs import StoppedRuns
from coord.workers.timetable.times import parse_time
from simulation.jobs.harness.schedule_world import PLACES, ScheduleWorld, in_world
from simulation.jobs.harness.steward_term import new_term

GOLDEN = Path(__file__).parents[3] / "golden" / "schedule-action-2.json"
NAMES = ["a", "b", "c"]
MANY = [f"n{number:03}" for number in range(70)]  # more than are edited at once


def push(name: str, price: int = 10, **more: Any) -> Schedule:
    return Schedule(name, Job("push", {"price": price}), Cron("0 12 * * *"), **more)


def priced(names: list[str], price: int, **more: Any) -> dict[str, Callable[..., Schedule]]:
    return {name: lambda _, name=name: push(name, price, **more) for name in names}


async def created(world: ScheduleWorld) -> None:
    for name in NAMES:
        await world.schedules.set(push(name))


async def prices(world: ScheduleWorld) -> dict[str, object]:
    return {it.schedule.name: it.schedule.job.args["price"] for it in await world.schedules.list()}


async def paused(world: ScheduleWorld) -> str:
    found = await world.schedules.list()
    return "".join(
        it.schedule.name for it in found if it.schedule.paused or it.paused_until_unix_ms
    )


@in_world
async def test_one_undo_brings_back_all_that_were_removed(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    await store.pause("b")
    removal = await store.act_on_many("remove", [*NAMES, "none"], by="ann", why="a mistake")
    assert (removal.done, [*removal.failed]) == (("a", "b", "c"), ["none"])
    first = await store.removed(limit=2)
    rest = await store.removed(after=first.after)
    assert sorted(it.schedule.name for it in (*first.schedules, *rest.schedules)) == NAMES
    assert (first.count, rest.after, rest.schedules[0].removal.by) == (3, 0, "ann")
    (record,) = [each async for _, each in store.activity.newest() if each.action == "remove"]
    assert (record.count, record.action_id) == (3, removal.id)

    undone = await store.undo_action(removal.id)
    assert (undone.done, await paused(world), (await store.removed()).count) == ((*NAMES,), "b", 0)
    with pytest.raises(NothingToUndo, match="already"):
        await store.undo_action(removal.id)
    await store.undo_action(undone.id)
    assert await store.list() == ()
    assert [it.what async for it in store.actions()] == ["undo", "undo", "remove"]


@in_world
async def test_an_undo_leaves_later_edits_and_stops_alone(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    edit = await store.update_many(priced([*NAMES, "new", "taken"], 1), by="ann")
    await store.edit("a", args={"price": 12}, by="bob")
    await store.edit("b", cron="0 18 * * *", by="bob")
    await store.edit("taken", title="Mine", by="bob")
    await store.pause("c", by="bob")
    plans = {each.name: each for each in await store.plan_undo(edit.id)}
    undone = await store.undo_action(edit.id, by="ann")
    assert undone.left == {"a": "bob has edited it", "taken": "bob has edited it"}
    assert undone.done == tuple(name for name in plans if plans[name].is_change)
    assert await prices(world) == {"a": 12, "b": 10, "c": 10, "taken": 1}
    assert (await store.find("b")).schedule.rule == Cron("0 18 * * *")
    assert await paused(world) == "c"


@in_world
async def test_an_undo_can_stop_the_runs_that_have_the_wrong_price(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    edit = await store.update_many(priced(["a", "b"], 1))
    await store.edit("b", args={"price": 12})
    await store.act_on_many("run", NAMES)
    await store.undo_action(edit.id, stop_runs=True)
    assert {job.args["price"] for job in await world.waiting()} == {10, 12}


@in_world
async def test_an_import_may_pause_but_ends_no_stop(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    await store.pause("a")
    await store.skip("b")
    done = await store.update_many({**priced(["a", "b"], 1), **priced(["c"], 1, paused=True)})
    assert done.warnings == ("a: it stays paused until it is resumed",)
    await store.undo_action(done.id)
    assert (await paused(world), len((await store.find("b")).skips_unix_ms)) == ("ac", 1)
    assert (await store.update_many(priced(NAMES, 10))).id == ""


@pytest.mark.parametrize("is_undone", [False, True])
@pytest.mark.parametrize("until", [None, "2026-12-01"])
def test_a_campaign_wakes_only_what_its_pause_stopped(is_undone: bool, until: str | None) -> None:
    @in_world
    async def check(world: ScheduleWorld) -> None:
        store = world.schedules
        await created(world)
        await store.pause("a", by="ann", why="the shop has closed")
        pause = await store.act_on_many("pause", NAMES, until=until)
        await store.pause("b", by="bob", until=until)
        woken = await (
            store.undo_action(pause.id) if is_undone else store.act_on_many("resume", NAMES)
        )
        assert (woken.done, await paused(world)) == (("c",), "ab")
        assert woken.left["a"].startswith("ann has paused it (the shop has closed)")
        await store.act_on_many("resume", ["a"])
        assert await paused(world) == "b"

    check()


@in_world
async def test_a_schedule_of_two_campaigns_waits_for_both(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    first = await store.act_on_many("pause", ["a", "b"])
    second = await store.act_on_many("pause", ["b", "c"])
    await store.undo_action(first.id)
    assert await paused(world) == "bc"
    await store.undo_action(second.id)
    assert await paused(world) == ""


@in_world
async def test_a_longer_pause_of_a_campaign_is_undone_or_resumed(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    await store.act_on_many("pause", NAMES, until="2026-11-25")
    await store.undo_action((await store.act_on_many("pause", NAMES)).id)
    assert (await store.find("a")).paused_until_unix_ms == parse_time("2026-11-25")
    await store.act_on_many("pause", NAMES, until="2026-11-28")
    await store.undo_action((await store.act_on_many("resume", NAMES)).id)
    assert (await store.find("a")).paused_until_unix_ms == parse_time("2026-11-28")


@in_world
async def test_undoing_skips_leaves_those_of_others(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    skip = await store.act_on_many("skip", NAMES)
    await store.skip("a", due="2026-11-22")  # the same one
    await store.skip("b", due="2026-11-24")
    await store.undo_action(skip.id)
    today, later = parse_time("2026-11-22T12:00"), parse_time("2026-11-24T12:00")
    assert [it.skips_unix_ms for it in await store.list()] == [(today,), (later,), ()]


@in_world
async def test_undoing_runs_stops_only_those(world: ScheduleWorld) -> None:
    store = world.schedules
    await created(world)
    started = await store.act_on_many("run", NAMES, idempotency_key="k")
    again = await store.act_on_many("run", NAMES, idempotency_key="k")
    assert (again.done, again.id, len(await world.waiting())) == ((*NAMES,), "", 3)
    await world.complete()
    await store.run("c", overlap=True)
    undone = await store.undo_action(started.id)
    assert (len(undone.done), len(undone.left)) == (2, 1)
    assert [job.tags[0] for job in await world.waiting()] == ["schedule:c"]


@in_world
async def test_a_schedule_that_was_set_as_a_key_is_restored(world: ScheduleWorld) -> None:
    await world.client.put(world.places.spec("a"), encode(push("a")))
    await world.schedules.undo_action((await world.schedules.update_many(priced(["a"], 1))).id)
    assert await prices(world) == {"a": 10}


@in_world
async def test_one_bad_row_changes_nothing(world: ScheduleWorld) -> None:
    changes = priced(NAMES, 1) | priced(["bad"], 1, priority=99)
    assert [it.name for it in await world.schedules.plan_many(changes) if it.error] == ["bad"]
    with pytest.raises(Misuse, match="priority"):
        await world.schedules.update_many(changes)
    assert await world.schedules.history("a") == ()


@in_world
async def test_a_conflict_during_a_bulk_action_rolls_everything_back(world: ScheduleWorld) -> None:
    store, intruders = world.schedules, []
    await store.set(push(MANY[0]))
    changes = priced(MANY, 1, paused=True)
    revisions = {each.name: each.revision for each in await store.plan_many(changes)}

    def intrude(done: int, total: int) -> None:
        put = world.client.put(world.places.spec(MANY[-1]), encode(push(MANY[-1], 7)))
        intruders.append(asyncio.ensure_future(put))

    with pytest.raises(ScheduleChanged):
        await store.update_many(changes, revisions=revisions, progress=intrude)
    assert (await prices(world), await paused(world)) == ({MANY[0]: 10, MANY[-1]: 7}, "")
    assert [it.state async for it in store.actions()] == ["rolled back"]


@in_world
async def test_an_action_that_was_given_up_changes_nothing_more(world: ScheduleWorld) -> None:
    def stall(done: int, total: int) -> None:
        gone.append(
            asyncio.ensure_future(world.client.delete(world.places.live_actions, prefix=True))
        )

    gone: list[object] = []
    with pytest.raises(Unavailable, match="aborted"):
        await world.schedules.update_many(priced(MANY, 1), progress=stall)
    assert (await prices(world), await world.schedules.history(MANY[-1])) == ({}, ())


@in_world
async def test_an_action_that_makes_progress_outlives_its_lease(world: ScheduleWorld) -> None:
    def take_long(done: int, total: int) -> None:
        world.timer.advance(ALIVE_MS * 3 // 4)
        world.cluster.advance(by=(ALIVE_MS * 3 // 4) / 1000)

    result = await world.schedules.update_many(priced(MANY, 1), progress=take_long)
    assert result.done == (*MANY,)


async def run_steward(world: ScheduleWorld) -> None:
    tenure = await new_term(world.client, PLACES, world.timer)
    chore = asyncio.create_task(AbandonedActionChore().run(tenure))
    for _ in range(5):
        await settle()
    assert not chore.done()
    chore.cancel()
    await asyncio.wait([chore])


@in_world
async def test_the_steward_rolls_back_the_action_of_a_dead_process(world: ScheduleWorld) -> None:
    def die(done: int, total: int) -> None:
        raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        await world.schedules.update_many(priced(MANY, 1), progress=die)
    (action,) = [each async for each in world.schedules.actions()]
    await run_steward(world)
    assert len(await prices(world)) == 64  # for all that it knows, the process lives
    with pytest.raises(Refused, match="has not ended"):
        await world.schedules.undo_action(action.id)
    (alive,) = (await world.client.get(world.places.live_action(action.id))).kvs
    await world.client.revoke(alive.lease)
    await run_steward(world)
    assert await prices(world) == {}
    assert [it async for it in world.schedules.actions()] == [replace(action, state="rolled back")]


async def killed(world: ScheduleWorld, *schedules: Schedule, has_lease: bool = False) -> None:
    def die(done: int, total: int) -> None:
        raise asyncio.CancelledError

    changes: dict[str, Callable[..., Schedule]] = {it.name: lambda _, it=it: it for it in schedules}
    with pytest.raises(asyncio.CancelledError):
        await world.schedules.update_many(changes, progress=die)
    if not has_lease:
        await world.client.delete(world.places.live_actions, prefix=True)


async def sent(world: ScheduleWorld) -> list[str]:
    await settle()
    return sorted(f"{job.tags[0][9:]} {job.args['price']}" for job in await world.waiting())


@in_world
async def test_a_killed_import_sends_nothing_before_its_rollback(
    world: ScheduleWorld,
) -> None:
    await created(world)
    await world.steward()  # which only fires, as if it had the role worker
    earlier = replace(push("b", 1), rule=Cron("0 11 * * *"))
    await killed(world, push("a", 1), earlier, push("c", 1), push("new", 1))
    await world.schedules.edit("c", title="edited since")
    await world.schedules.set(push("other"))
    await world.advance_to("2026-11-22T11:00:10")
    assert await sent(world) == []
    await world.kill_all()
    await world.steward()
    await world.advance_to("2026-11-22T12:00:10")
    assert await sent(world) == ["a 10", "other 10"]
    await OverviewCache(world.jobs).read()
    assert await sent(world) == ["a 10", "c 10", "other 10"]
    assert await prices(world) == dict.fromkeys([*NAMES, "other"], 10)


@in_world
async def test_nothing_of_a_killed_import_goes_out_while_its_lease_lasts(
    world: ScheduleWorld,
) -> None:
    await created(world)
    await world.steward()
    await world.advance_to("2026-11-22T11:59:55")
    await killed(world, push("a", 1), push("new", 1), has_lease=True)
    await world.schedules.set(push("b", 2))
    await world.advance_to("2026-11-22T12:00:05")
    assert await sent(world) == ["b 2", "c 10"]
    await world.client.delete(world.places.live_actions, prefix=True)
    assert await sent(world) == ["a 10", "b 2", "c 10"]


@in_world
async def test_a_push_that_is_due_during_its_correction_is_sent_and_not_stopped(
    world: ScheduleWorld,
) -> None:
    end = OpenAction.end

    async def end_late(action: OpenAction, changed: list[str]) -> None:
        await world.advance_to("2026-11-22T12:00:05")
        assert await sent(world) == ["a 10"]
        await end(action, changed)
        assert await sent(world) == ["a 1", "a 10"]

    await world.schedules.set(push("a", overlap=Overlap.ALLOW))
    await world.steward()
    await world.advance_to("2026-11-22T11:59:55")
    await world.schedules.run("a")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OpenAction, "end", end_late)
        await world.schedules.update_many(priced(["a"], 1, overlap=Overlap.ALLOW), stop_runs=True)
    assert await sent(world) == ["a 1"]


@in_world
async def test_a_schedule_continues_if_its_action_is_closed_without_an_undo(
    world: ScheduleWorld,
) -> None:
    await world.steward()
    await killed(world, push("new", 1))
    await world.advance_to("2026-11-22T12:00:10")
    assert await sent(world) == []
    await world.client.delete(world.places.action_marks, prefix=True)
    assert await sent(world) == ["new 1"]


@in_world
async def test_a_mark_written_after_an_action_causes_no_rollback(world: ScheduleWorld) -> None:
    action = await world.schedules.update_many(priced(NAMES, 1))
    await world.client.put(world.places.action_mark(action.id), ALL_OR_NOTHING)
    await run_steward(world)
    assert [*await prices(world)] == NAMES


@in_world
async def test_a_stored_action_is_listed_and_undone(world: ScheduleWorld) -> None:
    stored = json.loads(GOLDEN.read_text())
    for key, value in stored["keys"].items():
        await world.client.put(key, json.dumps(value))
    (action,) = [each async for each in world.schedules.actions()]
    assert (action.what, action.by, action.names) == ("import", "ann", ("a",))
    assert await prices(world) == {"a": 1}
    assert (await world.schedules.undo_action(action.id)).done == ("a",)
    assert await prices(world) == {"a": 10}
    request = StopRequest(7, "why", StoppedRuns(2, 1))
    assert msgspec.convert(stored["stop request"], StopRequest) == request
