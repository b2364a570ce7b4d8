"""Skips or sends occurrences whose time has come while no worker ran."""

import random

import pytest

from coord.cli.jobs.schedules.schedule_day import read_day
from coord.errors import Refused
from coord.workers.jobs.job import Job
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.manual_runs import single_run
from coord.workers.schedules.schedule import CatchUp, Once, Overlap, Schedule
from coord.workers.timetable.times import parse_time
from simulation.jobs.harness.schedule_world import in_world, minutely
from tests.tiers import sampled


def at(minute):
    return f"2026-11-22T{10 + minute // 60}:{minute % 60:02}:00Z"


async def hold_until(world, minute, overlap=Overlap.ALLOW):
    """Let the first occurrence run, and no further one."""
    await world.schedules.set(minutely(overlap=overlap))
    steward = await world.steward()
    await world.advance_to(at(1))
    await world.complete()
    await world.kill(steward)
    await world.advance_to(at(minute))


async def act(world, action, *minutes):
    ids = [f"s/{at(minute)}" for minute in minutes]
    return await world.schedules.act_on_occurrences(action, ids, why="sent before")


async def overdue(world):
    page = await read_day(world.schedules, "today", "UTC", name="s", overdue=True)
    return [line.occurrence.removeprefix("s/") for line in page.due_times]


@pytest.mark.parametrize("overlap", [Overlap.ALLOW, Overlap.QUEUE_ALL])
def test_only_the_skipped_overdue_occurrences_do_not_run(overlap):
    @in_world
    async def check(world):
        await hold_until(world, 5, overlap)
        assert not (await act(world, "skip", 4)).rejected
        assert not (await act(world, "skip", 2, 4)).rejected
        assert await overdue(world) == [at(3), at(5)]
        await world.steward()
        for minute in (3, 5):
            assert (await world.dues())[0] == at(minute)
            await world.complete()
        assert await world.tally() == (3, 0, 0)
        lines = (await world.schedules.day(name="s", outcomes=["skipped"])).due_times
        assert [line.why for line in lines] == ["sent before"] * 2
        assert not await world.schedules.start_backfill("s", at(2), at(5), missing=True)

    check()


@in_world
async def test_skipping_the_next_run_does_not_pass_over_an_overdue_one(world):
    await hold_until(world, 2)
    await world.advance(30_000)
    remedy = "occurrences skip 2026-11-22 --name s --zone UTC --overdue"
    with pytest.raises(Refused, match=remedy):
        await world.schedules.skip("s")
    assert remedy in str((await world.schedules.act_on_many("skip", ["s"])).failed["s"])
    assert not (await world.schedules.find("s")).skips_unix_ms

    await world.schedules.skip("s", due=at(3))
    assert not (await act(world, "skip", 2)).rejected
    await world.schedules.skip("s")
    assert (await world.schedules.find("s")).skips_unix_ms == (parse_time(at(3)), parse_time(at(4)))


@in_world
async def test_many_consecutive_occurrences_can_be_skipped(world):
    await hold_until(world, 150)
    assert not (await act(world, "skip", 151, *range(149, 1, -1))).rejected
    await world.steward()
    assert await world.dues() == [at(150)]


@pytest.mark.parametrize(("first_skipped", "runs"), [(2, []), (60, [59])])
def test_a_merging_schedule_runs_however_late_unless_all_its_times_are_skipped(first_skipped, runs):
    @in_world
    async def check(world):
        await hold_until(world, 150, Overlap.MERGE)
        assert await overdue(world) == [at(minute) for minute in range(2, 151)]
        assert not (await act(world, "skip", *range(first_skipped, 151))).rejected
        await world.steward()
        assert await world.dues() == [at(minute) for minute in runs]

    check()


@in_world
async def test_skips_that_do_not_fit_are_rejected(world):
    await hold_until(world, 50)
    result = await act(world, "skip", *range(2, 51, 2), 55, 56)
    assert len(result.rejected) == 5
    await world.steward()
    assert await world.dues() == [at(minute) for minute in (*range(3, 41, 2), *range(41, 51))]


@in_world
async def test_a_mistaken_skip_cannot_be_undone_but_can_be_sent(world):
    await hold_until(world, 2)
    skip = await act(world, "skip", 2)
    assert "send them" in str(await world.schedules.undo_action(skip.action))
    assert not (await act(world, "send", 2)).rejected
    assert (await act(world, "skip", 2)).rejected
    await world.steward()
    assert await world.dues() == [at(2)]


def test_a_skip_is_rejected_if_a_worker_was_faster(monkeypatch):
    @in_world
    async def check(world):
        async def edit_late(*args, **options):
            monkeypatch.undo()
            await world.steward()
            return await EditContext.edit(*args, **options)

        await hold_until(world, 2)
        monkeypatch.setattr(EditContext, "edit", edit_late)
        assert (await act(world, "skip", 2)).rejected
        assert await world.dues() == [at(2)]

    check()


@pytest.mark.parametrize("overlap", list(Overlap))
def test_a_repair_replaces_the_overdue_run_and_a_plain_run_adds_one(overlap):
    @in_world
    async def check(world):
        await hold_until(world, 2, overlap)
        await world.schedules.run("s")
        await world.complete()
        assert await overdue(world) == [at(2)]
        assert "is overdue" in (await world.schedules.plan_run("s", repair=True))[0]
        await world.schedules.run("s", repair=True, due=at(2))
        assert await overdue(world) == []
        assert await world.dues() == [at(2)]
        await world.complete()
        with pytest.raises(Refused, match="already succeeded"):  # a colleague's open dialog
            await world.schedules.run("s", repair=True, due=at(2))
        await world.steward()
        assert await world.dues() == []
        await world.advance_to(at(3))
        assert await world.dues() == [at(3)]

    check()


@in_world
async def test_overdue_occurrences_are_sent_in_order_and_older_ones_are_missed(world):
    await hold_until(world, 70)
    (rejected,) = (await act(world, "send", 70)).rejected
    assert "earlier occurrence" in rejected.reason
    await world.schedules.run("s", repair=True)
    assert await world.dues() == [at(10)]
    missed = await world.schedules.day(name="s", outcomes=["missed"])
    assert missed.count == (await world.schedules.find("s")).state.missed == 8
    assert not (await act(world, "send", 11, 12)).rejected
    assert (await overdue(world))[0] == at(13)


def test_a_send_is_rejected_if_a_worker_was_faster(monkeypatch):
    @in_world
    async def check(world):
        async def start_late(*args):
            monkeypatch.undo()
            await world.steward()
            return await single_run._start(*args)

        await hold_until(world, 2)
        monkeypatch.setattr(single_run, "_start", start_late)
        assert (await act(world, "send", 2)).rejected
        assert await world.dues() == [at(2)]

    check()


@pytest.mark.parametrize("seed", sampled(range(100)))
def test_no_occurrence_runs_twice_whatever_people_do_in_an_outage(seed):
    @in_world
    async def check(world):
        chance = random.Random(seed)
        policies = {
            "overlap": chance.choice(list(Overlap)),
            "catch_up": chance.choice(list(CatchUp)),
        }
        policies["catch_up_ms"] = 150_000
        if policies["overlap"] is Overlap.MERGE:  # which takes no catch-up settings
            policies = {"overlap": Overlap.MERGE}
        await world.schedules.set(minutely(**policies))
        sent = set()
        minute = 0
        for _ in range(10):
            minute += chance.randrange(3)
            await world.advance_to(at(minute))
            action = chance.choice(["send", "send", "skip", "steward"])
            if action == "steward":
                await world.kill(await world.steward())
            else:
                result = await act(world, action, chance.randint(max(0, minute - 3), minute))
                sent |= {done.before_unix_ms for done in result.done if action == "send"}
            while await world.dues():
                await world.complete()
        await world.steward()
        runs = await world.schedules.runs("s")
        delivered = [run.due_unix_ms for run in runs if run.state != "cancelled"]
        assert len(delivered) == len(set(delivered)), runs
        assert sent <= set(delivered)

    check()


@pytest.mark.parametrize(("day", "runs"), [("2026-11-22", 1), ("2026-11-23", 2)])
def test_a_single_push_that_was_sent_early_repeats_only_on_another_day(day, runs):
    @in_world
    async def check(world):
        planned = "2026-11-27T09:00:00Z"
        await world.schedules.set(Schedule("s", Job("push"), Once(parse_time(planned, "UTC"))))
        await world.steward()
        await world.advance_to(at(1))
        assert not (await world.schedules.act_on_occurrences("send", [f"s/{planned}"])).rejected
        await world.complete()
        await world.schedules.edit("s", at=f"{day}T12:00:00Z", next_period=True)
        await world.advance_to("2026-11-23T13:00:00Z")
        assert len(await world.schedules.runs("s")) == runs

    check()
