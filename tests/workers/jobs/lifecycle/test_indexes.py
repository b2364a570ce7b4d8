"""In generated histories, the indexes list exactly the stored jobs: no entry outlives its job."""

import random
import re
from contextlib import suppress
from unittest.mock import patch

import pytest

from coord.errors import Refused
from coord.workers import App, Context, Kit, NoRetry, Retry, State, Unique
from coord.workers.jobs.lifecycle.indexes import INDEXES
from coord.workers.jobs.lifecycle.tag_index import buckets_of
from coord.workers.jobs.lifecycle.uncancel import put_back_dead
from coord.workers.recovery.restore import uncancel
from tests.seeds import find_seed
from tests.tiers import sampled

QUEUES = ("a", "b")
WAITING = (State.LATER, State.PARKED, State.READY)
ACTIONS_PER_HISTORY = 25
NUMBER = re.compile(r"[0-9a-f]{20}$")  # the end of a job's ID, which a move does not change
ENTRIES_OF_UNFINISHED_JOBS = re.compile(r"/(open|retrying|waiting|admitted|run|expire)/")


class History:
    """Applies random actions to jobs with random options, and checks the store after each."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.app = app = App(bind_queues=False)
        self.kit = Kit(app, check_failures=False)

        @app.job(max_attempts=2)
        def work(result: str) -> None:
            if result == "die":
                raise NoRetry("bad input")
            if result == "fail":
                raise Retry("busy", after="20s")

        @app.job(queue="parents", result_ttl="2m")
        def spawn(ctx: Context, seed: int) -> None:
            rng = random.Random(seed)
            ctx.spawn(self.draw_call(rng) for _ in range(rng.choice([1, 5])))

        self.work = work
        self.spawn = spawn

    def draw_call(self, rng):
        choices = {
            "tags": [("x",), ("x", "y"), ("z",)],
            "partition": ["2026-03-01/north", "2026-03-01/south"],
            "group": ["g"],
            "delay": ["15s"],
            "expires_after": ["25s"],
            "limits": ["printer"],
            "unique": [Unique(key="k", policy=it) for it in ("keep", "replace", "debounce")],
        }
        options = {name: rng.choice(it) for name, it in choices.items() if rng.random() < 0.4}
        options |= {"queue": rng.choice(QUEUES), "result_ttl": rng.choice([0, "1m", "1m"])}
        if "partition" in options:
            options["latest_wins"] = "unique" not in options and rng.random() < 0.3
        return self.work.options(**options).call(rng.choice(["succeed", "fail", "die"]))

    def list_jobs(self):
        queues = (*QUEUES, "parents")
        return [*self.app.jobs.every(queue, state) for queue in queues for state in State]

    def act(self):
        rng, jobs = self.rng, self.app.jobs
        statuses = self.list_jobs()
        queue = rng.choice(QUEUES)

        def pick(*states):
            candidates = [status for status in statuses if status.state in states]
            if not candidates:
                raise Refused("no job has such a state")
            return rng.choice(candidates)

        actions = {
            lambda: self.app.enqueue_many([self.draw_call(rng)]): 5,
            lambda: self.app.enqueue_many([self.draw_call(rng)] * 5): 1,
            lambda: self.spawn.enqueue(rng.getrandbits(32)): 2,
            lambda: self.kit.advance(seconds=rng.choice([0, 0, 16, 30])): 6,
            lambda: jobs.cancel(pick(*WAITING, State.DEAD, State.DONE).id): 3,
            lambda: jobs.move(pick(*WAITING).id, queue=queue, priority=rng.choice([4, 7])): 2,
            lambda: jobs.wake(pick(State.LATER).id): 1,
            lambda: jobs.replay(pick(State.DEAD).id): 2,
            lambda: jobs.delete(pick(*State).id): 2,
            lambda: jobs.purge_waiting(queue): 1,
            lambda: self.uncancel(pick(State.CANCELLED)): 2,
            lambda: self.delete_and_restore(pick(State.DEAD)): 1,
        }
        (action,) = rng.choices(list(actions), list(actions.values()))
        with suppress(Refused):
            action()

    def uncancel(self, status):
        self.app.wait(uncancel(self.kit._world.store.job_space, status.id, force=True))

    def delete_and_restore(self, status):
        places = self.app.places
        outcome_key = places.queue(status.id.queue).done + status.id.item.encode()
        (outcome,) = self.kit.client.get(outcome_key).kvs
        self.app.jobs.delete(status.id)
        self.check()
        txn = put_back_dead(places, status.id, status.job, outcome.value)
        self.kit.client.txn(txn.compare, txn.ops)

    def read_entries(self):
        """Return the values of the keys that end in the number of a job, except for logs."""
        kvs = self.kit.client.get(self.app.places.space, prefix=True).kvs
        values = {kv.key.decode(): kv.value for kv in kvs}
        return {key: it for key, it in values.items() if NUMBER.search(key) and "/log/" not in key}

    def check(self):
        statuses = self.list_jobs()
        entries = self.read_entries()
        unfinished = {it.id.item[1:]: it for it in statuses if it.state in WAITING}
        dead = {it.id.item[1:] for it in statuses if it.state is State.DEAD}

        def numbers_under(pattern, value=None):
            keys = (key for key in entries if value in (None, entries[key]))
            return sorted(key[-20:] for key in keys if re.search(pattern, key))

        def numbers_with(field):
            return sorted(number for number, it in unfinished.items() if getattr(it.job, field))

        assert {key for key in entries if "/@tag/" in key} == {
            (self.app.places.queue(it.id.queue).tags + bucket).decode() + it.id.item
            for it in statuses
            for bucket in buckets_of(it.tags)
        }
        assert numbers_under("/@partition/", b"running") == numbers_with("partition")
        assert numbers_under("/group/g/open/") == numbers_with("group")
        assert numbers_under("/@spawned/job/.*/open/") == numbers_with("_spawned_in")
        assert {*numbers_under(ENTRIES_OF_UNFINISHED_JOBS)} <= unfinished.keys()
        assert {*numbers_under("/@error.*/")} <= unfinished.keys() | dead
        assert not {*numbers_under("/@partition/.*!|/group/g/(ended|kept)/")} & unfinished.keys()
        for key in entries:
            if re.search("/@spawned/job/.*/open/", key):
                assert key.endswith(unfinished[key[-20:]].id), "it has the ID from before a move"

    def check_end(self):
        """Let all jobs end and expire. Only the results of partitions remain, for conditions."""
        self.kit.advance(minutes=2)
        for queue in QUEUES:
            self.app.jobs.purge(queue, State.DEAD)
        for _ in range(3):  # each cleanup deletes one link of a chain of moves
            self.kit.advance(days=2, workers=False)
            self.kit.run()
        assert self.list_jobs() == []
        for key, value in self.read_entries().items():
            assert "/@partition/" in key
            assert value != b"running"


def check_history(seed):
    history = History(seed)
    with history.kit as kit:
        kit.run()  # the first worker starts the index of tags
        for _ in range(ACTIONS_PER_HISTORY):
            history.act()
            history.check()
        history.check_end()


@pytest.mark.parametrize("seed", sampled(range(100)))
def test_no_entry_outlives_its_job(seed):
    check_history(seed)


@pytest.mark.parametrize(
    ("field", "change"),
    [
        ("tags", "purge_outcome"),
        ("partition", "withdraw"),
        ("group", "reopen"),
        ("_spawned_in", "move"),
    ],
)
def test_an_index_that_ignores_a_change_is_found(field, change):
    (index,) = (index for index in INDEXES if index.field == field)

    def shows_bug(seed):
        try:
            check_history(seed)
        except AssertionError:
            return True
        return False

    with patch.object(index, change, return_value=()):
        find_seed(range(100), shows_bug)
