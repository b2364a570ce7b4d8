"""Ending a job's retries has the same effects as waiting for their end."""

import asyncio
import json
import logging
from contextlib import contextmanager
from pathlib import Path

import pytest

from coord.errors import Refused
from coord.testing.local import in_loop
from coord.workers import App, AsyncFlow, AsyncKit, Flow, Hooks, Kit, Order, State
from coord.workers.flows.records import Kind, Record, Status, decode_record
from coord.workers.jobs.job import Job, JobId, decode_job, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import END_RETRIES
from coord.workers.jobs.operations import last_attempts
from tests.workers.jobs.test_failing_jobs import DEPENDENTS, Shop, ShopWithParent

GOLDEN = Path(__file__).parents[2] / "golden" / "ended-retries-level-10.json"


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


class Declined(Exception):
    pass


def summarize(shop, kit):
    return [text for text, _ in shop.notes], sorted(
        (job.name, job.state.value) for job in kit.jobs()
    )


@pytest.mark.parametrize("start", DEPENDENTS)
def test_dependent_work_continues_as_after_six_hours(start):
    patient = ShopWithParent()
    with patient as kit:
        start(patient)
        kit.advance(hours=7)
        expected = summarize(patient, kit)
    shop = ShopWithParent()
    with shop as kit:
        start(shop)
        kit.advance(minutes=1)
        (failing,) = kit.jobs("out", State.LATER)
        assert shop.app.jobs.end_retries(failing.id) == 1
        kit.run()
        assert summarize(shop, kit) == expected
        assert shop.calls.count((-1, 1)) == 1
    assert shop.notes == [("report", 1)]


def test_hooks_and_the_activity_log_are_told_and_an_order_key_stays_blocked():
    failures = []

    class Reporter(Hooks):
        @contextmanager
        def around_run(self, ctx):
            try:
                yield
            except Exception as error:
                failures.append((type(error), ctx.attempt == ctx.max_attempts))
                raise

    shop = Shop(order=Order("account"))
    shop.app.add_hooks(Reporter())
    with shop as kit:
        first = shop.send.enqueue(-1)
        shop.send.enqueue(1)
        kit.advance(minutes=1)
        shop.app.jobs.end_retries(first.id, by="ann")
        kit.run()
        assert [job.state for job in kit.jobs(state=State.DEAD)] == [State.DEAD]
        entries = [entry for _, entry in shop.app.jobs.activity.newest()]
    assert not shop.sent
    assert failures[-2:] == [(FileNotFoundError, False), (FileNotFoundError, True)]
    assert [(entry.action, entry.by) for entry in entries] == [("end retries", "ann")]


@pytest.mark.parametrize("options", [{}, {"max_attempts": 12}, {"retry_for": "1h"}])
def test_a_retry_of_the_dead_job_has_all_its_attempts_again(options):
    shop = Shop(**options)
    with shop as kit:
        job = shop.send.enqueue(-1)
        kit.run()
        shop.app.jobs.end_retries(job.id)
        kit.advance(minutes=1)
        assert len(shop.calls) == 2
        shop.app.jobs.replay(job.id)
        kit.advance(minutes=1)
        assert shop.app.jobs.find(job.id).state is State.LATER


def test_a_last_attempt_that_succeeds_counts():
    shop = Shop()
    with shop as kit:
        job = shop.send.enqueue(-1)
        kit.advance(minutes=1)
        shop.error = None
        shop.app.jobs.end_retries(job.id)
        kit.run()
    assert shop.sent == {-1: 1}


def test_a_job_that_is_not_failing_is_refused():
    shop = Shop()
    with shop as kit:
        done = shop.send.enqueue(1)
        kit.run()
        delayed = shop.send.options(delay="1h").enqueue(2)
        for job, words in ((done, "has ended"), (delayed, "is not failing.*coord doctor")):
            with pytest.raises(Refused, match=words):
                shop.app.jobs.end_retries(job.id)
        with pytest.raises(Refused, match="has no error"):
            shop.app.jobs.end_retries(delayed.id, same_error=True)


def test_all_jobs_with_the_error_are_found_once_in_any_state(monkeypatch):
    monkeypatch.setattr(last_attempts, "PAGE_JOBS", 2)
    shop = Shop()
    with shop as kit:
        jobs = [shop.send.enqueue(-item) for item in range(1, 6)]
        kit.run()
        shop.error = PermissionError("another error")
        other = shop.send.enqueue(-9)
        kit.run()
        shop.app.jobs.wake(jobs[1].id)
        shop.send.enqueue(-10)  # it has not failed yet
        assert shop.app.jobs.end_retries(jobs[0].id, same_error=True) == 5
        kit.run()
        assert {job.id for job in kit.jobs(state=State.DEAD)} == {job.id for job in jobs}
        assert shop.app.jobs.find(other.id).state is State.LATER


@pytest.mark.parametrize("options", [{}, {"max_attempts": 20}])
def test_a_step_fails_and_its_undo_keeps_its_own_retries(options):
    app = App()
    calls = []

    def refund() -> None:
        calls.append("refund")
        if calls.count("refund") < 4:
            raise ConnectionRefusedError

    def ship() -> None:
        calls.append("ship")
        raise Declined

    @app.job
    def order(flow: Flow) -> None:
        flow.undo(refund)
        flow.options(**options).step(ship)

    with Kit(app, check_failures=False) as kit:
        job = order.enqueue()
        kit.run()
        app.jobs.end_retries(job.id)
        kit.advance(minutes=1)
        assert app.jobs.find(job.id).state is State.DEAD
    assert calls == ["ship"] * 2 + ["refund"] * 4


class Impatient:
    """Has a job and a step whose third attempt is running when their retries are ended."""

    def __init__(self, *, same_error=False, recovers=False):
        self.app = app = App()
        self.calls = []
        self.id = None

        async def charge() -> None:
            self.calls.append("charge")
            if len(self.calls) == 3:
                assert await (await app.store()).end_retries(self.id, same_error=same_error) == 1
                await asyncio.sleep(0)
                if recovers:
                    return
            raise Declined

        async def ship() -> None:
            self.calls.append("ship")
            raise Declined

        @app.job
        async def plain() -> None:
            await charge()

        @app.job
        async def durable(flow: AsyncFlow) -> None:
            await flow.step(charge)
            await flow.step(ship)

        self._functions = {"plain": plain, "durable": durable}

    async def play(self, name):
        async with AsyncKit(self.app, check_failures=False) as kit:
            self.id = (await self._functions[name].enqueue_async()).id
            await kit.advance(seconds=3)
            store = kit.store
            assert not (await store.client.get(store.places.cancels, prefix=True)).kvs
            await kit.advance(minutes=1)
            return (await store.find(self.id)).state


@pytest.mark.parametrize("same_error", [False, True])
@pytest.mark.parametrize("name", ["plain", "durable"])
@in_loop
async def test_the_last_attempt_follows_a_running_one(name, same_error):
    program = Impatient(same_error=same_error)
    assert await program.play(name) is State.DEAD
    assert program.calls == ["charge"] * 4


@in_loop
async def test_a_running_attempt_may_succeed():
    assert await Impatient(recovers=True).play("plain") is State.DONE


@in_loop
async def test_the_request_does_not_apply_to_the_next_step():
    program = Impatient(recovers=True)
    assert await program.play("durable") is State.LATER
    assert program.calls.count("ship") > 5


def test_the_stored_form_is_stable():
    job = Job("send", attempts_max=6, tries=5, _full_attempts_max=10)
    step = Record(Kind.STEP, Status.WAITING, attempts=5, last_attempt=6)
    golden = json.loads(GOLDEN.read_text())
    stored_job = golden["job"].encode()
    stored_step = bytes.fromhex(golden["step"])
    assert (encode_job(job), decode_job(stored_job)) == (stored_job, job)
    assert decode_record(stored_step) == step
    assert Places().end_retries_request(JobId("mail", "1")).decode() == golden["request"]
    assert golden["marker"] == END_RETRIES
