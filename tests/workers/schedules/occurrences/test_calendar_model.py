"""Random operator work agrees with a plain calendar, and each preview with what then happens.

The model is a list of reminders, numbered by their day or week. It knows nothing of pairing, gaps
or records: an edit simply gives reminder number N the new time of period N.
"""

import asyncio
import random
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from coord.errors import Refused
from coord.testing.local import settle
from coord.workers.jobs.job import DAY_MS, Job, JobId, JobOutcome, decode_job
from coord.workers.jobs.lifecycle.transitions import end_held
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State
from coord.workers.schedules.schedule import Cron, Overlap, Schedule
from coord.workers.timetable.times import dues, iso
from simulation.jobs.harness.schedule_world import PLACES, ScheduleWorld

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
MONDAY = datetime(2027, 3, 22)  # noqa: DTZ001  # local; Europe changes its clocks on the 28th
STEPS = 20
RUNS = ("unchanged", "moved", "added", "repeated")


@dataclass(eq=False)
class Reminder:
    slot: int
    time: int
    exists: bool
    is_skipped: bool = False
    is_pinned: bool = False
    ran_at: int = 0
    sent: int = 0
    id: str = ""
    is_recorded: bool = False
    former_times: set = field(default_factory=set)
    jobs: list = field(default_factory=list)

    def outcome(self, now):
        if self.ran_at == self.time:
            return "done" if self.sent else "failed"
        if self.is_skipped:
            return "skipped"
        return "planned" if self.time > now else "missed"


class Office:
    """Does each thing to coord and to the model, and compares the two."""

    def __init__(self, world, seed):
        self.world = world
        self.store = world.schedules
        self.random = random.Random(seed)
        self.zone = self.random.choice(["Europe/London", "America/New_York", "Asia/Tokyo"])
        self.kind = self.random.choice(["weekly", "daily", "twice daily"])
        self.period_days = 7 if self.kind == "weekly" else 1
        self.setting = self.new_setting()
        self.earlier_settings = []
        self.is_provider_down = False
        self.move_minutes = iter(range(1, 40))

    @property
    def now(self):
        return self.world.timer.now_unix_ms()

    def new_setting(self):
        pick = self.random.randint
        hours = (pick(7, 10), pick(17, 20)) if self.kind == "twice daily" else (pick(5, 21),)
        return pick(0, 3) if self.kind == "weekly" else 0, hours

    def line(self, setting):
        day, hours = setting
        return f"0 {','.join(map(str, hours))} * * {1 + day if self.kind == 'weekly' else '*'}"

    def slots(self, setting):
        day, hours = setting
        first = MONDAY.replace(tzinfo=ZoneInfo(self.zone))
        return [
            int((first + timedelta(number * self.period_days + day, hours=hour)).timestamp()) * 1000
            for number in range(45)
            for hour in hours
        ]

    def nearby(self):
        existing = (reminder for reminder in self.reminders if reminder.exists)
        return sorted(existing, key=lambda reminder: abs(reminder.time - self.now))[:4]

    async def work(self):
        await self.world.advance_to("2027-03-25T12:50")
        self.created = self.now
        self.reminders = [
            Reminder(at, at, at > self.now, id=f"s/{iso(at)}") for at in self.slots(self.setting)
        ]
        rule = Cron(self.line(self.setting), self.zone)
        await self.store.set(Schedule("s", Job("f"), rule, overlap=Overlap.ALLOW, catch_up_ms=1000))
        await self.world.steward()
        steps = [self.wait] * 4 + [self.act] * 4 + [self.edit] * 3
        steps += [self.undo, self.worker_outage, self.retry, self.retry, self.run_now]
        for _ in range(STEPS):
            self.is_provider_down = self.random.random() < 0.4
            await self.random.choice(steps)()
            await self.check()
        await self.repair_holes()

    async def repair_holes(self):
        """Backfill the holes, and then send what is left. Each reminder must go out once."""
        self.is_provider_down = False
        for hole in await self.store.intervals("s", iso(self.created), holes=True):
            # Before its first run, a schedule is backfilled at the times of a later rule.
            due = hole.due_unix_ms
            (reminder,) = (r for r in self.reminders if due in (r.time, r.slot, *r.former_times))
            try:
                started = await self.store.start_backfill(
                    "s", hole.due, hole.due, failed=True, missing=True, skip_replaced=True, warn=len
                )
            except Refused:
                started = ()
            if started:
                assert reminder.time <= self.now
                await self.deliver(reminder, due=due)
            else:
                assert reminder.sent or reminder.time != due
        for reminder in self.reminders:
            if reminder.exists and reminder.time <= self.now:
                result = await self.store.act_on_occurrences("send", [reminder.id])
                if result.done:
                    await self.deliver(reminder)
                assert reminder.sent == 1, result

    async def deliver(self, *expected, due=0):
        """Run all waiting jobs, which must be those of the expected reminders."""
        await settle()
        assert len(await self.world.waiting()) == len(expected)
        for reminder in expected:
            queue = PLACES.queue("default")
            client = self.world.client
            lease = await self.world.jobs.job_space.leases.lease_for(HOUR_MS)
            (held,) = (await client.claim(queue.ready, queue.held_by("w"), lease)).kvs
            job = decode_job(held.value)
            job_id = JobId("default", held.key.rpartition(b"/")[2].decode())
            assert run_of(job).due_unix_ms == (due or reminder.time) or run_of(job).cause == "run"
            state = State.DEAD if self.is_provider_down else State.DONE
            ending = end_held(
                PLACES, job_id, job, "w", JobOutcome(state, "f", held.create_revision)
            )
            assert (await client.txn(ending.compare, ending.ops)).succeeded
            reminder.jobs.append(job_id)
            reminder.ran_at = reminder.time
            reminder.sent += state is State.DONE
            assert reminder.sent <= 1

    def planned(self, until):
        due = (r for r in self.reminders if self.now < r.time <= until and not r.is_skipped)
        return sorted(due, key=lambda reminder: reminder.time)

    async def wait(self):
        until = self.now + self.random.randint(1, 24 * self.period_days) * HOUR_MS
        for reminder in self.planned(until):
            await self.world.advance(reminder.time - self.now)
            await self.deliver(reminder)
        await self.world.advance(until - self.now)

    async def worker_outage(self):
        await self.world.kill_all()
        await self.world.advance(self.random.randint(1, 24 * self.period_days) * HOUR_MS)
        await self.world.steward()

    async def edit(self):
        setting = self.new_setting()
        if setting == self.setting:
            return
        line = self.line(setting)
        if self.random.random() < 0.5:
            old = (await self.store.find("s")).schedule
            new = replace(old, rule=replace(old.rule, line=line))
            preview = await self.store.preview(old, new)
            assert preview.occurrences
            await self.store.edit("s", cron=line)
        else:
            row = f'name,cron\ns,"{line}"'.encode()
            plan = await self.store.plan_import(row)
            await self.store.apply_plan(plan)
            if not plan.changes:  # the row is as last imported, or conflicts with an edit
                return
            (preview,) = plan.changes
        self.earlier_settings.append(self.setting)
        self.change_rule(setting, preview.occurrences)

    async def undo(self):
        if self.earlier_settings:
            preview = await self.store.plan_restore("s")
            if preview.is_change and preview.after.rule.line != preview.before.rule.line:
                await self.store.undo("s")
                self.change_rule(self.earlier_settings.pop(), preview.occurrences)

    def change_rule(self, setting, preview):
        third = min(
            [slot for slot in self.slots(rule) if slot > self.now][2]
            for rule in (self.setting, setting)
        )
        horizon = max(third, self.now + DAY_MS)
        self.setting = setting
        before = {reminder.time: reminder for reminder in self.reminders if reminder.exists}
        before |= {reminder.ran_at: reminder for reminder in self.reminders if reminder.ran_at}
        for reminder, slot in zip(self.reminders, self.slots(setting), strict=True):
            is_pinned = reminder.is_pinned and max(reminder.slot, reminder.time) > self.now
            # The manual's rule: only a distant, untouched occurrence is named after its new time.
            is_near = min(reminder.slot, slot) <= horizon
            if reminder.exists and (is_near or reminder.is_skipped or reminder.is_recorded):
                reminder.is_recorded |= slot != reminder.slot
            else:
                reminder.id = f"s/{iso(slot)}"
            if not is_pinned and reminder.ran_at != reminder.time:
                if slot > self.now:
                    reminder.time = slot
                    reminder.exists = True
                elif reminder.time > self.now:
                    reminder.time = reminder.ran_at or slot
            reminder.is_pinned = is_pinned and slot != reminder.time
            reminder.former_times.add(reminder.slot)
            reminder.slot = slot
        for change in preview:
            (reminder,) = (r for r in self.reminders if r.time == change.after_unix_ms)
            assert change.effect == "added" or before[change.before_unix_ms] is reminder
            assert (change.effect in RUNS) == (reminder.outcome(self.now) == "planned")
            assert reminder.id == change.occurrence

    async def act(self):
        reminder = self.random.choice(self.nearby())
        action = self.random.choice(["send", "skip", "move", "move", "restore"])
        hours = self.random.randint(1, 40 * self.period_days)
        to = (self.now // HOUR_MS + hours) * HOUR_MS + next(self.move_minutes) * MINUTE_MS
        is_upcoming = reminder.time > self.now
        can_return = reminder.is_pinned and reminder.slot > self.now
        is_possible = {
            "skip": is_upcoming or reminder.outcome(self.now) == "skipped",  # safe to repeat
            "restore": is_upcoming and (reminder.is_skipped or can_return),
        }.get(action, not reminder.sent)
        await self.world.advance(1000)
        options = {"to": iso(to)} if action == "move" else {}
        ids = [(await self.listed(reminder)).occurrence]
        preview = await self.store.act_on_occurrences(action, ids, dry_run=True, **options)
        result = await self.store.act_on_occurrences(action, ids, **options)
        assert result.rejected == preview.rejected
        assert len(result.done) == len(preview.done) == is_possible, result
        if not is_possible:
            return
        reminder.is_recorded |= action in ("move", "send")
        is_undoable = is_upcoming or reminder.outcome(self.now) == "failed"
        if result.action and is_undoable and self.random.random() < 0.25:
            undone = await self.store.undo_action(result.action)
            assert undone.left == undone.failed == {}
        elif action == "skip" or (action == "restore" and reminder.is_skipped):
            reminder.is_skipped = action == "skip"
        elif action != "send" or is_upcoming:
            reminder.time = {"move": to, "restore": reminder.slot, "send": self.now}[action]
            reminder.is_pinned = action != "restore"
            reminder.is_skipped = False
            assert action == "send" or preview.done[0].after_unix_ms == reminder.time
        if action == "send":
            await self.deliver(reminder)

    async def retry(self):
        """Retry every job there has been; only the last job of a failed reminder may run."""
        for reminder in self.reminders:
            for job_id in dict.fromkeys(reminder.jobs):
                if reminder.outcome(self.now) == "failed" and job_id == reminder.jobs[-1]:
                    await self.world.jobs.replay(job_id)
                    await self.deliver(reminder)
                else:
                    with pytest.raises(Refused):
                        await self.world.jobs.replay(job_id)

    async def run_now(self):
        await self.world.advance(1000)
        past = [r for r in self.reminders if r.exists and r.time <= self.now]
        last = max(past, key=lambda reminder: reminder.time, default=None)
        if last is None or last.outcome(self.now) not in ("failed", "missed"):
            last = Reminder(self.now, self.now, exists=False)  # an additional run
        await self.store.run("s", repair=self.random.random() < 0.5, warn=lambda _: None)
        await self.deliver(last)

    async def listed(self, reminder):
        """Check the list of a reminder's day, and return its line."""
        day = iso(reminder.time)[:10]
        lines = [
            line
            for line in (await self.store.day(day)).due_times
            if line.occurrence and not line.moved_to_unix_ms and line.due_unix_ms == line.at_unix_ms
        ]
        same_day = [r for r in self.reminders if r.time // DAY_MS == reminder.time // DAY_MS]
        assert [(iso(line.due_unix_ms), line.outcome) for line in lines] == sorted(
            (iso(other.time), other.outcome(self.now)) for other in same_day if other.exists
        )
        (line,) = (line for line in lines if line.due_unix_ms == reminder.time)
        assert reminder.id == line.occurrence
        return line

    async def check(self):
        await self.deliver()
        until = self.now + 8 * self.period_days * DAY_MS
        rule = (await self.store.find("s")).schedule.rule
        assert [*dues(rule, self.now, until)] == [r.time for r in self.planned(until)]
        for reminder in self.nearby():
            await self.listed(reminder)
        for reminder in self.reminders:
            reminder.former_times.add(reminder.time)


async def play(seed):
    world = ScheduleWorld()
    try:
        await Office(world, seed).work()
    finally:
        await world.close()


@pytest.mark.parametrize("seed", [*range(40), 126, 147, 149, 299, 548, 919])
def test_each_occurrence_succeeds_at_most_once_and_stays_listed(seed):
    asyncio.run(play(seed))


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(40, 1000))
def test_the_rest_of_a_thousand_seeds(seed):
    asyncio.run(play(seed))
