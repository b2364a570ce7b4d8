"""The latest `keep` call with other arguments waits for a job that has failed five times."""

import json
import logging
import random
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from coord.workers import (
    App,
    Context,
    Flow,
    Kit,
    NoRetry,
    Order,
    Outbox,
    PipelineBuilder,
    State,
    Unique,
)
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.lifecycle.standbys import success_key

GOLDEN = Path(__file__).parents[2] / "golden" / "standby-level-10.json"


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


class Theatre:
    """Books one seat. A booking raises the error that `errors` has for its customer."""

    def __init__(self, policy="keep", **options):
        self.app = App()
        self.kit = Kit(self.app, start="2026-03-02T00:00:00Z", check_failures=False)
        self.errors = {"ann": ConnectionRefusedError()}
        self.booked = []
        self.told = []
        self.during_attempt = []

        @self.app.job(unique=Unique(key="seat", policy=policy), **options)
        def book(who: str) -> str:
            while self.during_attempt:
                self.during_attempt.pop()()
            if error := self.errors.get(who):
                raise error
            self.booked.append(who)
            return who

        @self.app.job
        def spawner(ctx: Context, who: str) -> None:
            ctx.spawn([book.call(who)])

        @self.app.job
        def parent(flow: Flow, who: str) -> None:
            flow.step(self.tell, book.enqueue(who).result())

        @self.app.job
        def note(text: str) -> None:
            self.told.append(text)

        self.book, self.spawner, self.parent, self.note = book, spawner, parent, note

    def __enter__(self):
        self.kit.__enter__()
        self.first = self.book.enqueue("ann")
        self.kit.advance(minutes=1)
        return self

    def __exit__(self, *error):
        self.kit.__exit__(*error)

    def tell(self, text: str) -> None:
        self.told.append(text)

    def end_first(self, error=None):
        self.errors["ann"] = error
        self.kit.advance(minutes=3)


WAYS = {
    "single": lambda theatre, who: theatre.book.enqueue(who),
    "bulk": lambda theatre, who: theatre.app.enqueue_many(
        [theatre.note.call("other"), theatre.book.call(who)]
    ),
    "spawn": lambda theatre, who: theatre.spawner.enqueue(who),
    "child": lambda theatre, who: theatre.parent.enqueue(who),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("error", "winner"), [(None, "ann"), (NoRetry("no card"), "cyd")])
def test_the_latest_call_runs_only_if_the_first_dies(way, error, winner):
    with Theatre() as theatre:
        for who in ("bob", "cyd", "ann"):
            WAYS[way](theatre, who)
            theatre.kit.advance(seconds=1)
        assert theatre.booked == []
        theatre.end_first(error)
        assert theatre.booked == [winner]
        if way == "child":  # a duplicate gets the first job's outcome, and not a cancellation
            assert theatre.told == (["cyd"] if error else ["ann"] * 3)


@pytest.mark.parametrize(("policy", "booked"), [("keep", ["cyd"]), ("reject", [])])
def test_the_row_of_an_outbox_waits_only_with_keep(tmp_path, policy, booked):
    theatre = Theatre(policy)
    outbox = Outbox(theatre.app, database=f"sqlite:///{tmp_path / 'db'}")
    with closing(sqlite3.connect(tmp_path / "db")) as db:
        outbox.create_table(db)
        with theatre:
            with db:
                outbox.add(db, theatre.book.call("bob"))
                outbox.add(db, theatre.book.call("cyd"))
            theatre.kit.run()
            theatre.end_first(NoRetry("no card"))
    assert theatre.booked == booked


def test_a_duplicate_says_so_and_leads_to_the_first_job():
    with Theatre() as theatre:
        bob = theatre.book.enqueue("bob")
        assert bob.id != theatre.first.id
        assert theatre.book.enqueue("bob").id == bob.id
        assert theatre.app.jobs.wake(bob.id) is State.LATER
        theatre.end_first()
        assert bob.result() == "ann"
        (duplicate,) = theatre.kit.jobs(state=State.CANCELLED)
        assert duplicate.ending.cause == f"duplicate of job {theatre.first.id}"


def test_a_success_counts_without_a_stored_outcome():
    with Theatre(result_ttl=0) as theatre:
        theatre.book.enqueue("bob")
        theatre.end_first()
        assert theatre.booked == ["ann"]


@pytest.mark.parametrize("action", ["cancel", "delete"])
def test_removing_the_first_job_lets_the_waiting_call_run(action):
    with Theatre() as theatre:
        bob = theatre.book.enqueue("bob")
        getattr(theatre.app.jobs, action)(theatre.first.id)
        theatre.kit.advance(seconds=1)
        assert bob.result() == "bob"


@pytest.mark.parametrize("way", ["single", "child"])
def test_cancelling_the_waiting_call_spares_the_first_job(way):
    with Theatre() as theatre:
        bob = WAYS[way](theatre, "bob")
        theatre.kit.advance(seconds=1)
        bob.cancel()
        theatre.kit.advance(seconds=1)
        assert theatre.first.status().state is State.LATER
        theatre.end_first(NoRetry("no card"))
        assert theatre.booked == []


def test_a_waiting_call_keeps_its_delay_and_its_expiry():
    with Theatre() as theatre:
        bob = theatre.book.options(expires_after="1s").enqueue("bob")
        theatre.kit.advance(seconds=2)
        assert bob.status().state is State.EXPIRED
        cyd = theatre.book.options(delay="1h").enqueue("cyd")
        theatre.end_first(NoRetry("no card"))
        assert theatre.booked == []
        assert theatre.book.enqueue("dan").id == cyd.id  # it has the key now
        theatre.kit.advance(hours=1)
        assert theatre.booked == ["cyd"]


def test_a_call_waits_during_an_attempt():
    with Theatre() as theatre:
        theatre.during_attempt.append(lambda: theatre.book.enqueue("bob"))
        theatre.end_first(NoRetry("no card"))
        assert theatre.booked == ["bob"]


def test_a_waiting_call_keeps_its_place_in_an_order_key():
    with Theatre() as theatre:
        ordered = {"order": Order("bob")}
        note, book = theatre.note.options(**ordered), theatre.book.options(**ordered)
        theatre.app.enqueue_many([note.call("before"), book.call("bob"), note.call("after")])
        theatre.kit.advance(seconds=1)
        assert theatre.told == ["before"]
        theatre.end_first()
        assert theatre.told == ["before", "after"]


def test_a_duplicate_that_a_stage_has_spawned_does_not_fail_the_pipeline():
    with Theatre() as theatre:
        builder = PipelineBuilder("evening")
        builder.stage(theatre.note, after=builder.stage(theatre.spawner)("bob"))("done")
        theatre.app.pipelines.start(builder.build())
        theatre.kit.advance(seconds=1)
        assert len(theatre.kit.jobs(state=State.LATER)) == 2
        theatre.end_first()
        assert (theatre.booked, theatre.told) == (["ann"], ["done"])


def test_calls_retry_a_failing_job_early_only_once():
    with Theatre() as theatre:
        theatre.kit.advance(minutes=18)
        attempts = theatre.first.status().attempt
        for _ in range(3):
            assert theatre.book.enqueue("ann").id == theatre.first.id
            theatre.kit.advance(seconds=70)
            assert theatre.first.status().attempt == attempts + 1


def test_a_call_is_dropped_before_the_fifth_failure():
    theatre = Theatre()
    with theatre.kit as kit:
        first = theatre.book.enqueue("ann")
        kit.advance(seconds=2)
        assert theatre.book.enqueue("bob").id == first.id


def test_a_call_is_dropped_while_an_older_worker_runs(monkeypatch):
    async def is_reached(_, level):
        return level < 10

    monkeypatch.setattr(FormatLevel, "is_reached", is_reached)
    with Theatre() as theatre:
        assert theatre.book.enqueue("bob").id == theatre.first.id


def test_a_standby_is_stored_as_in_the_golden_file():
    with Theatre() as theatre:
        bob = theatre.book.enqueue("bob")
        job = bob.status().job
        entries = theatre.kit.client.get(theatre.app.places.uniques, prefix=True).kvs
        holder_key = theatre.first.status().job.unique
        stored = {
            "job": [job.unique, job.due_unix_ms, job.headers["coord-standby"]],
            "versions of the entries": {kv.key.decode(): kv.version for kv in entries},
            "success": success_key(theatre.app.places, holder_key).decode(),
        }
    golden = GOLDEN.read_text().replace("FIRST", str(theatre.first.id))
    assert stored == json.loads(golden.replace("SECOND", str(bob.id)))


@pytest.mark.parametrize("seed", range(6))
def test_generated_histories_follow_the_model(seed):
    rng = random.Random(seed)
    with Theatre() as theatre:
        names = ["ann", "bob", "cyd", "dan"]
        holder, standby, booked = "ann", None, []
        for _ in range(10):
            theatre.errors = dict.fromkeys(names, ConnectionRefusedError())
            jobs = {job.args["who"]: job.id for job in theatre.kit.jobs(state=State.LATER)}
            action = rng.choice(["call"] * 4 + ["succeed", "die", "cancel", "withdraw"])
            if action == "call" or holder is None:
                who = rng.choice(names)
                WAYS[rng.choice(["single", "bulk", "spawn"])](theatre, who)
                holder = holder or who
                standby = standby if who == holder else who
            elif action == "withdraw" and standby:
                theatre.app.handle(jobs[standby]).cancel()
                standby = None
            elif action == "succeed":
                del theatre.errors[holder]
                theatre.app.jobs.wake(jobs[holder])
                booked.append(holder)
                holder = standby = None
            elif action == "die":
                theatre.errors[holder] = NoRetry("no card")
                theatre.app.jobs.wake(jobs[holder])
                holder, standby = standby, None
            else:
                theatre.app.handle(jobs[holder]).cancel()
                holder, standby = standby, None
            theatre.kit.advance(seconds=40)  # long enough for five failures
            unfinished = [job.args["who"] for job in theatre.kit.jobs(state=State.LATER)]
            assert sorted(unfinished) == sorted(filter(None, (holder, standby)))
            assert theatre.booked == booked
            if holder is None:
                assert not theatre.kit.client.get(theatre.app.places.uniques, prefix=True).kvs
