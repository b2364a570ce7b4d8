"""Two people run pushes for a month, while the provider fails now and then.

Nothing is sent that was shown as stopped or skipped, nothing else is missing, and the list of each
day equals what was sent. A model of who has asked for which stop says when one may end.

A second month adds incidents: outages, retries of dead jobs, old exports and killed imports.
"""

import asyncio
import logging
import random
from collections import Counter, defaultdict
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from coord.workers import App, Backoff, Context, Kit, State
from coord.workers.errors import NothingToUndo
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.run_info import run_of
from coord.workers.schedules.edits.history import version_before
from tests.tiers import sampled

START = datetime(2027, 3, 1, 7, 30, tzinfo=UTC)
DAYS = 30
HOURS_BETWEEN = (2, 6, 16)  # people act at 07:30, 09:30 and 15:30
NAMES = ("a", "b", "c", "d")
FOR_GOOD = START + timedelta(days=999)
RETRIES = Backoff(base=timedelta(minutes=50), max=timedelta(hours=3))
OWN = "a pause of its own"


class Month:
    """The people, the provider, and the model."""

    attempts = 1_000

    def __init__(self, seed):
        self.random, self.now, self.app = random.Random(seed), START, App()
        self.is_down, self.by, self.texts = False, "", map("price {}".format, range(10**6))
        self.sent = list[tuple[str, int, str]]()
        self.promised = {}  # the text for each schedule and due time
        self.pauses = defaultdict(list)  # each as (action, selection, end)
        self.skips = defaultdict(list)  # each as (action, day)
        self.actions = []  # each as (id, what, the texts before, those after)
        self.seen = Counter[str]()

        @self.app.job(name="push", max_attempts=self.attempts, backoff=RETRIES)
        async def push(ctx: Context, text: str) -> None:
            if self.is_down:
                raise ConnectionError
            self.sent.append((ctx.run.schedule, ctx.run.due_unix_ms, text))

    @property
    def store(self):
        return self.app.schedules

    def listed(self):
        return {each.schedule.name: each for each in self.store.list()}

    def texts_now(self):
        return {name: each.schedule.job.args["text"] for name, each in self.listed().items()}

    def stops(self):
        return {
            name: (
                it.schedule.paused,
                it.paused_until_unix_ms,
                {
                    ms // 86_400_000
                    for ms in it.skips_unix_ms
                    if ms // 86_400_000 > self.now.timestamp() // 86_400
                },
            )
            for name, it in self.listed().items()
        }

    def is_paused(self, name):
        return any(self.stops()[name][:2])

    def holders(self, name):
        return [each for each in self.pauses[name] if each[2] > self.now]

    def some(self):
        names = [*self.listed()]
        return self.random.sample(names, self.random.randint(min(2, len(names)), len(names)))

    def until(self):
        end = self.now + timedelta(days=self.random.randint(1, 3))
        return self.random.choice([(None, FOR_GOOD), (end, end)])

    def stopping(self, names):
        """Show the runs under way, and usually agree to stop them."""
        if not (is_agreed := self.random.random() < 0.8):
            return False
        for name in names:
            for run in self.store.unended(name):
                del self.promised[name, run.due_unix_ms]
                self.seen["stopped run"] += 1
        return is_agreed

    def keeping_stops(self, work):
        before = self.stops()
        result = work()
        after = self.stops()
        assert {it: after[it] for it in after if it in before} == {
            it: before[it] for it in before if it in after
        }
        return result

    def recording(self, what, work):
        before = self.texts_now()
        result = work()
        assert not result.failed
        if result.id:
            self.actions.append((result.id, what, before, self.texts_now()))
        return result

    # --- what people do ---

    def edit(self, name):
        changes: list[dict[str, Any]] = [
            {"args": {"text": next(self.texts)}},
            {"cron": f"0 {self.hour()} * * *"},
        ]
        self.keeping_stops(lambda: self.store.edit(name, by=self.by, **self.random.choice(changes)))

    def hour(self):
        return self.random.choice((9, 15))

    def undo(self, _):
        name = self.random.choice(NAMES)
        history = self.store.history(name)
        with suppress(NothingToUndo):
            to = self.random.choice([version_before(history), self.random.choice(history).number])
            self.keeping_stops(lambda: self.store.undo(name, to=to or 1, by=self.by))

    def pause(self, name):
        until, end = self.until()
        self.store.pause(name, until=until, stop_runs=self.stopping([name]), by=self.by)
        self.pauses[name].append((OWN, OWN, end))

    def resume(self, name):
        self.store.resume(name, by=self.by)
        self.pauses[name].clear()

    def skip(self, name):
        day = self.now.date() + timedelta(days=self.random.randint(1, 2))
        if not self.listed()[name].paused_until_unix_ms:
            self.store.skip(name, due=day, by=self.by)
            self.skips[name].append((OWN, day))

    def unskip(self, name):
        self.store.unskip(name, by=self.by)
        self.skips[name].clear()

    def remove(self, name):
        self.store.remove(name, stop_runs=self.stopping([name]), by=self.by)

    def load(self, _):
        rows = [
            f"{name},push,daily,{self.hour()}:00,allow,no,{next(self.texts)}"
            for name in NAMES
            if not self.store.history(name) or self.random.random() < 0.7
        ]
        for name in {row[0] for row in rows} - {*self.listed()}:  # a new one under an old name
            self.pauses[name], self.skips[name] = [], []
        sheet = "\n".join(["name,job,days,time,overlap,paused,args.text", *rows]).encode()
        if rows:
            plan = self.store.plan_import(sheet, overwrite=True)  # restores removed ones
            self.keeping_stops(
                lambda: self.recording("import", lambda: self.store.apply_plan(plan, by=self.by))
            )

    def on_many(self, action, names, **more):
        return self.recording(
            action, lambda: self.store.act_on_many(action, names, by=self.by, **more)
        )

    def pause_many(self, _):
        names, (until, end) = self.some(), self.until()
        done = self.on_many("pause", names, until=until, stop_runs=self.stopping(names))
        for name in names:
            self.pauses[name].append((done.id, frozenset(names), end))

    def resume_many(self, _):
        names = self.some()
        done = self.on_many("resume", names)
        for name in names:
            if not self.is_paused(name):  # a campaign and a pause of its own never end together
                assert len(names) == 1 or len({it[0] == OWN for it in self.holders(name)}) < 2
                assert name not in done.left
                self.pauses[name].clear()
            else:
                self.seen["left paused"] += 1
                history = self.store.history(name)
                if done.id and history[-1].edit.action == done.id:
                    ended = {
                        history[it - 1].edit.action or OWN for it in history[-1].edit.withdraws
                    }
                    self.pauses[name] = [it for it in self.pauses[name] if it[0] not in ended]

    def skip_many(self, _):
        coming = {name: self.store.next(name, 1)[0] for name in self.some()}
        done = self.on_many("skip", [*coming])
        for name, due in coming.items():
            self.skips[name].append((done.id, datetime.fromtimestamp(due / 1000, UTC).date()))

    def remove_many(self, _):
        names = self.some()
        self.on_many("remove", names, stop_runs=self.stopping(names))

    def undo_action(self, _):
        if not self.actions:
            return
        action, what, before, after = self.actions.pop(
            -self.random.randint(1, min(3, len(self.actions)))
        )
        present, stops = self.texts_now(), self.stops()

        def undo():
            return self.store.undo_action(action, by=self.by)

        done = self.keeping_stops(undo) if what in ("import", "remove") else undo()
        assert not done.failed
        self.seen[f"undo of {what}"] += bool(done.done)
        for name in NAMES:
            was_held = any(each[0] == action for each in self.holders(name))
            if name not in done.left or self.holders(name)[1:]:
                self.pauses[name] = [each for each in self.pauses[name] if each[0] != action]
            self.skips[name] = [each for each in self.skips[name] if each[0] != action]
            if was_held and name in stops and name not in done.left and not self.holders(name):
                assert not self.is_paused(name) or name in done.done
            text = self.texts_now().get(name)
            if before.get(name) == after.get(name) or name in done.left:
                assert text == present.get(name)
            else:
                assert text == (
                    before.get(name) if present.get(name) == after.get(name) else present.get(name)
                )

    # --- time ---

    def act(self):
        often = [self.edit, self.undo, self.resume, self.resume, self.undo_action, self.undo_action]
        others = [self.pause, self.skip, self.unskip, self.remove, self.load, self.pause_many]
        others += [self.resume_many, self.resume_many, self.skip_many, self.remove_many]
        self.by, names = self.random.choice(("ann", "bob")), [*self.listed()]
        if names:
            self.random.choice(often * 2 + others)(self.random.choice(names))
        else:
            self.random.choice((self.load, self.undo_action))("")

    def withdraw_stopped_retries(self, kit, end):
        """Expect no push from a retry that is due while its schedule is paused or removed."""
        listed = self.listed()
        for job in (each.job for each in kit.jobs(state=State.LATER)):
            run = run_of(job)
            is_due = job.due_unix_ms <= end.timestamp() * 1000
            if run and is_due and (run.schedule not in listed or self.is_paused(run.schedule)):
                del self.promised[run.schedule, run.due_unix_ms]
                self.seen["stopped retry"] += 1

    def pass_time(self, kit, hours):
        """Note what the list promises for some hours, check it by the model, and let them pass."""
        end = self.now + timedelta(hours=hours)
        self.withdraw_stopped_retries(kit, end)
        for each in self.store.day(self.now.date()).due_times:
            due = datetime.fromtimestamp(each.due_unix_ms / 1000, UTC)
            if self.now < due <= end:
                self.seen[each.outcome] += 1
                if each.outcome == "planned":
                    assert not [it for it in self.pauses[each.name] if it[2] > due], each
                    assert due.date() not in [day for _, day in self.skips[each.name]], each
                    self.promised[each.name, each.due_unix_ms] = each.text
        kit.advance(hours=hours)
        self.now = end


def play(seed):
    month = Month(seed)
    with Kit(month.app, start=START.isoformat()) as kit:
        month.load("")
        for hours in HOURS_BETWEEN * DAYS:
            for _ in range(month.random.randint(0, 3)):
                month.act()
            month.is_down = month.random.random() < 0.35
            month.pass_time(kit, hours)
        month.is_down = False
        month.pass_time(kit, 3)
        assert sorted(month.sent) == sorted((*key, text) for key, text in month.promised.items())
        for day in (START.date() + timedelta(days=number) for number in range(DAYS + 1)):
            done = month.store.day(day, outcomes=["done"], limit=1_000).due_times
            listed = [(each.name, each.due_unix_ms, each.text) for each in done]
            assert sorted(each for each in listed if _day(each[1]) == day) == sorted(
                each for each in month.sent if _day(each[1]) == day
            )
    return month.seen


class Incidents(Month):
    """Pushes die at once, and those of "a" and "b" expire after 20 minutes."""

    attempts = 1

    def __init__(self, seed):
        super().__init__(seed)
        self.kit, self.exports, self.stopped = Kit(self.app, start=START.isoformat()), [], set()

    def dead(self):
        return [each.id for each in self.kit.jobs(state=State.DEAD)]

    def stopping(self, names):
        if is_agreed := self.random.random() < 0.5:
            runs = ((name, it) for name in names for it in self.store.runs(name))
            self.stopped |= {(name, it.due_unix_ms) for name, it in runs if it.state == "failed"}
        return is_agreed

    def running(self, work):
        """Check what is sent meanwhile against what the page shows now."""
        shown, before = self.listed(), len(self.sent)
        work()
        for name, due_unix_ms, text in self.sent[before:]:
            schedule, until = shown[name].schedule, shown[name].paused_until_unix_ms or 0
            assert not schedule.paused
            assert until <= self.kit.now_unix_ms
            assert text == schedule.job.args["text"]
            assert (name, due_unix_ms) not in self.stopped
        return [each[:2] for each in self.sent[before:]]

    def retry_all(self):
        # By the jobs, since an undo may have left a schedule without its expiry for a while.
        dead = [each.job for each in self.kit.jobs(state=State.DEAD)]
        runs = filter(None, (run_of(job) for job in dead if job and job.expires_unix_ms))
        expired = {(run.schedule, run.due_unix_ms) for run in runs}
        for job in self.dead():
            try:
                self.app.jobs.replay(job)
            except NotReplayable as error:
                for reason in ("paused", "removed", "corrected", "expired"):
                    self.seen[f"not retried: {reason}"] += reason in str(error)
                if self.random.random() < 0.3:
                    self.app.jobs.delete(job)
        self.is_down = False
        for each in self.running(self.kit.run):
            assert each not in expired
            self.seen["retried"] += 1

    def export(self):
        self.exports.append((self.store.export_csv(), self.texts_now()))

    def import_old(self):
        """Change one text in an old export, as a third person."""
        file, exported = self.random.choice(self.exports)
        if not exported:
            return
        name, text, present = self.random.choice([*exported]), next(self.texts), self.texts_now()
        file = file.replace(f"{exported[name]},".encode(), f"{text},".encode())
        plan = self.store.plan_import(file, by=(by := f"guest {text}"))
        self.keeping_stops(
            lambda: self.recording("import", lambda: self.store.apply_plan(plan, by=by))
        )
        if present.get(name) == exported[name]:
            assert self.texts_now() == present | {name: text}
        else:
            assert self.texts_now() == present
            assert any(f"({name})" in each for each in plan.warnings)
            self.seen["conflict"] += 1

    def kill_import(self):
        def die(done, total):
            raise asyncio.CancelledError

        def shown():
            return self.texts_now(), self.stops(), self.store.removed().count

        rows = [f"{name},push,daily,9:00,{next(self.texts)}" for name in (*NAMES, "new")]
        before = shown()
        sheet = "\n".join(["name,job,days,time,args.text", *rows]).encode()
        plan = self.store.plan_import(sheet, overwrite=True)
        with suppress(asyncio.CancelledError):
            self.store.apply_plan(plan, progress=die)
        assert shown() != before
        self.kit.advance(minutes=2)
        assert (shown(), self.store.history("new")) == (before, ())
        self.seen["killed"] += 1

    def overlap_pauses(self):
        """Pause a campaign and then everything, or the reverse, and resume them in any order."""
        everything = [*self.listed()]
        if len(everything) < 3:
            return
        for name in everything:
            self.resume(name)
        groups = [everything, self.random.sample(everything, 2)]
        for names in self.random.sample(groups, 2):
            self.store.act_on_many("pause", names, by=self.by)
        first, second = self.random.sample(groups, 2)
        self.store.act_on_many("resume", first, by=self.by)
        assert {*filter(self.is_paused, everything)} == {*second}
        self.store.act_on_many("resume", second, by=self.by)
        assert not any(map(self.is_paused, everything))
        self.seen["overlap"] += 1

    def pass_time(self, kit, hours):
        self.now += timedelta(hours=hours)
        left_ms, planned = int(self.now.timestamp() * 1000) - kit.now_unix_ms, set()
        for each in self.store.day(self.now.date(), outcomes=["planned"]).due_times:
            if each.due_unix_ms <= kit.now_unix_ms + left_ms:
                planned.add((each.name, each.due_unix_ms))
        if self.random.random() < 0.25:  # no worker is there until half an hour after a due time
            kit._world.timer.advance(left_ms)
            expiring = {name for name, it in self.listed().items() if it.schedule.expires_ms}
            self.seen["too late"] += sum(name in expiring for name, _ in planned)
            planned, left_ms = {each for each in planned if each[0] not in expiring}, 1_000
        sent = self.running(lambda: kit.advance(ms=left_ms))
        assert sorted(sent) == ([] if self.is_down else sorted(planned))


def play_incidents(seed):
    month = Incidents(seed)
    with month.kit as kit:
        month.load("")
        month.export()
        incidents = [month.retry_all, month.retry_all, month.export, month.import_old]
        incidents += [month.import_old, month.kill_import, month.overlap_pauses]
        for hours in HOURS_BETWEEN * DAYS:
            for name, each in month.listed().items():
                if name in "ab" and not each.schedule.expires_ms:
                    month.store.edit(name, expires_after=timedelta(minutes=20))
            for _ in range(month.random.randint(0, 2)):
                month.act()
            if month.random.random() < 0.6:
                month.random.choice(incidents)()
            month.is_down = month.random.random() < 0.4
            month.pass_time(kit, hours)
        assert len({each[:2] for each in month.sent}) == len(month.sent)
    return month.seen + Counter({"stopped dead": len(month.stopped)})


def _day(unix_ms):
    return datetime.fromtimestamp(unix_ms / 1000, UTC).date()


def test_what_is_sent_in_a_month_is_what_was_shown(caplog):
    caplog.set_level(logging.CRITICAL)
    seen = sum(map(play, range(3)), Counter[str]())
    undone = [f"undo of {each}" for each in ("import", "pause", "resume", "skip", "remove")]
    wanted = ("planned", "paused", "skipped", "stopped run", "stopped retry", "left paused")
    assert [each for each in (*wanted, *undone) if not seen[each]] == []


@pytest.mark.parametrize("first", sampled(range(0, 20, 2)))
def test_nothing_goes_out_after_an_incident_that_was_stopped_corrected_or_expired(caplog, first):
    caplog.set_level(logging.CRITICAL)
    seen = sum(map(play_incidents, (first, first + 1)), Counter[str]())
    refused = [f"not retried: {each}" for each in ("paused", "removed", "corrected", "expired")]
    wanted = ("retried", "stopped dead", "too late", "conflict", "killed", "overlap", *refused)
    assert first or [each for each in wanted if not seen[each]] == []
