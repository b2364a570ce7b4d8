"""Two people run pushes for a month, while the provider fails now and then.

Nothing is sent that was shown as stopped or skipped, nothing else is missing, and the list of each
day equals what was sent. A model of who has asked for which stop says when one may end.
"""

import logging
import random
from collections import Counter, defaultdict
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from coord.workers import App, Backoff, Context, Kit
from coord.workers.errors import NothingToUndo
from coord.workers.schedules.changes.history import version_before

START = datetime(2027, 3, 1, 7, 30, tzinfo=UTC)
DAYS = 30
HOURS_BETWEEN = (2, 6, 16)  # people act at 07:30, 09:30 and 15:30
NAMES = ("a", "b", "c", "d")
FOR_GOOD = START + timedelta(days=999)
RETRIES = Backoff(base=timedelta(minutes=50), max=timedelta(hours=3))
OWN = "a pause of its own"


class Month:
    """The people, the provider, and the model."""

    def __init__(self, seed):
        self.random, self.now, self.app = random.Random(seed), START, App()
        self.is_down, self.by, self.texts = False, "", map("price {}".format, range(10**6))
        self.sent = list[tuple[str, int, str]]()
        self.promised = {}  # the text for each schedule and due time
        self.pauses = defaultdict(list)  # each as (action, selection, end)
        self.skips = defaultdict(list)  # each as (action, day)
        self.actions = []  # each as (id, what, the texts before, those after)
        self.seen = Counter[str]()

        @self.app.job(name="push", max_attempts=1_000, backoff=RETRIES)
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
            plan = self.store.plan_import(sheet)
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
            if len(names) > 1 and len({each[1] for each in self.holders(name)}) > 1:
                assert name in done.left
                self.seen["left paused"] += 1
            elif name not in done.left:
                assert not self.is_paused(name)
                self.pauses[name].clear()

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

    def pass_time(self, kit, hours):
        """Note what the list promises for some hours, check it by the model, and let them pass."""
        end = self.now + timedelta(hours=hours)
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


def _day(unix_ms):
    return datetime.fromtimestamp(unix_ms / 1000, UTC).date()


@pytest.mark.long
def test_what_is_sent_in_a_month_is_what_was_shown(caplog):
    caplog.set_level(logging.CRITICAL)
    seen = sum(map(play, range(3)), Counter[str]())
    undone = [f"undo of {each}" for each in ("import", "pause", "resume", "skip", "remove")]
    wanted = ("planned", "paused", "skipped", "stopped run", "left paused", *undone)
    assert [each for each in wanted if not seen[each]] == []
