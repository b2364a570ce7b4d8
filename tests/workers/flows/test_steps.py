"""Steps are done once, retried, and keep their values; positions replace them."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import (
    App,
    AsyncFlow,
    Done,
    Flow,
    JobFailed,
    Kit,
    Retry,
    Snooze,
    State,
    StepFailed,
)
from coord.workers.flows import journal
from coord.workers.jobs.job import RESULT_BYTES_MAX
from tests.workers.flows.both import Shop, do, repeat


@dataclass
class Payment:
    id: str
    at: datetime
    raw: bytes


class Declined(Exception):
    pass


def keys(kit: Kit) -> list[bytes]:
    """Return all keys that stand for durable functions, once their results have expired."""
    kit.advance(days=2)
    every = kit.client.get(b"coord/", prefix=True, keys_only=True).kvs
    places = (b"coord/flow/", b"coord/signal/", b"coord/awaited/", b"coord/group/", b"coord/due/")
    others = (b"coord/stream/", b"coord/holder/", b"coord/forward/", b"coord/log/history/")
    found = (kv.key for kv in every if kv.key.startswith((*places, b"coord/cancel/", *others)))
    return [key for key in found if not key.startswith(b"coord/group/@error/")]


def test_a_recorded_step_survives_sleeps_and_errors_of_the_body(shop: Shop, kit: Kit) -> None:
    errors = [ValueError("once")]

    async def order(flow: Any) -> Any:
        first = await do(flow.step(shop.note, "charge"))
        await do(flow.sleep(days=3))
        if errors:
            raise errors.pop()
        return [first, await do(flow.step(shop.note, "ship"))]

    handle = shop.durable(order).enqueue()
    kit.advance(days=3, ms=-1)
    assert (handle.status().state, handle.status().args) == (State.LATER, {})
    kit.advance(seconds=2)
    assert handle.result() == shop.effects == ["charge", "ship"]
    lines = [(line.name, line.status) for line in handle.wait().journal]
    assert lines == [("note#1", "done"), ("@sleep#1", "done"), ("note#2", "done")]
    assert "@flow" not in json.dumps(dict(handle.status()))
    assert keys(kit) == []


def test_fresh_and_recorded_results_are_the_same(shop: Shop, kit: Kit) -> None:
    payment, seen = Payment("p", datetime(2026, 1, 1, tzinfo=UTC), b"\xff"), []

    def pay() -> Payment:
        return payment

    def pair():
        return (1, 2)

    async def order(flow: Any) -> None:
        seen.append((await do(flow.step(pay)), await do(flow.step(pair))))
        await do(flow.sleep(seconds=1))

    shop.durable(order).enqueue()
    kit.advance(seconds=1)
    assert len(seen) > 1
    assert all(each == (payment, (1, 2)) for each in seen)


@pytest.mark.parametrize(
    ("value", "said"),
    [
        (bytes(RESULT_BYTES_MAX - 5), ""),
        (bytes(RESULT_BYTES_MAX), f"it is {RESULT_BYTES_MAX + 5} bytes"),
        (object(), "objects of type object"),
        ("text", ""),
    ],
    ids=["largest", "too large", "no plain form", "another type"],
)
def test_a_result_is_kept_or_suspends_the_job(shop: Shop, value: Any, said: str) -> None:
    def fetch() -> bytes:
        shop.note("fetch")
        return value  # type: ignore[no-any-return]

    async def order(flow: Any) -> Any:
        flow.undo(shop.note, "undone")
        found = len(await do(flow.step(fetch)))
        await do(flow.sleep(ms=1))
        return found

    with Kit(shop.app, check_flows=False) as kit:
        handle = shop.durable(order).enqueue()
        kit.advance(days=1)
        if said:
            suspension = shop.app.flows.view(handle.id).suspension
            assert suspension is not None
            assert said in suspension.note
            shop.app.flows.answer(handle.id, "fetch", value := b"given")
            kit.advance(seconds=1)
        assert (handle.result(), shop.effects) == (len(value), ["fetch"])


def test_seven_steps_that_each_fail_once_need_no_more_than_five_attempts(
    shop: Shop, kit: Kit
) -> None:
    def shaky(flow: Any, number: int) -> int:
        shop.note((number, flow.key))
        if shop.effects.count((number, flow.key)) == 1:
            raise ConnectionError
        return number

    async def order(flow: Any) -> int:
        return sum([await do(flow.step(shaky, flow, number)) for number in range(7)])

    job = shop.durable(order)
    handles = [job.enqueue(), job.enqueue()]
    kit.advance(seconds=7)
    assert [handle.result() for handle in handles] == [21, 21]
    assert len(shop.effects) == 28
    assert len({key for _, key in shop.effects}) == 14


def test_errors_of_the_body_are_counted_from_the_last_step(shop: Shop, kit: Kit) -> None:
    failed: set[int] = set()

    async def order(flow: Any) -> None:
        for number in range(7):
            await do(flow.step(shop.note, number))
            if number not in failed or number == 6:
                failed.add(number)
                raise ValueError(number)

    handle = shop.durable(order, max_attempts=2).enqueue()
    kit.advance(seconds=7)
    assert (handle.wait().state, handle.wait().attempt) == (State.DEAD, 2)
    assert shop.effects == list(range(7))


def test_a_failed_step_raises_the_same_at_each_replay(shop: Shop, kit: Kit) -> None:
    told = set()

    def pay() -> None:
        shop.note("pay")
        raise Declined("no money")

    async def order(flow: Any) -> None:
        try:
            await do(flow.options(max_attempts=2).step(pay))
        except StepFailed as error:
            told.add((str(error).partition(" failed ")[2], error.kind, error.step, error.attempts))
        await do(flow.sleep(seconds=5))

    handle = shop.durable(order).enqueue()
    kit.advance(seconds=6)
    assert handle.result() is None
    assert told == {("after 2 attempts: Declined: no money", "Declined", "pay#1", 2)}
    assert shop.effects == ["pay", "pay"]


def test_a_step_decides_about_its_next_attempt(shop: Shop, kit: Kit) -> None:
    errors = [Declined(), Retry(after=60), Snooze(after=5)]

    def pay() -> None:
        shop.note(kit.now_unix_ms - start_unix_ms)
        raise errors.pop()

    async def order(flow: Any) -> None:
        await do(flow.options(no_retry_for=[Declined]).step(pay))

    start_unix_ms, handle = kit.now_unix_ms, shop.durable(order).enqueue()
    kit.advance(hours=1)
    assert shop.effects == [0, 5_000, 65_000]
    assert "failed after 2 attempts: Declined" in handle.wait().cause


def test_a_retry_of_a_dead_job_continues_at_the_step_that_ended_it(shop: Shop, kit: Kit) -> None:
    is_mended = False

    def optional() -> None:
        shop.note("optional")
        raise Declined

    def needed() -> str:
        if not is_mended:
            raise KeyError
        return str(shop.note("needed"))

    async def order(flow: Any) -> Any:
        with pytest.raises(StepFailed):
            await do(flow.step(optional))
        return await do(flow.step(needed))

    handle = shop.durable(order, max_attempts=1).enqueue()
    with pytest.raises(JobFailed, match=r"step needed#1 at test_steps.py:\d+ failed: KeyError"):
        handle.result()
    is_mended = True
    shop.app.jobs.replay(handle.id)
    assert handle.result() == "needed"
    assert shop.effects == ["optional", "needed"]


def test_time_and_random_values_are_the_same_at_each_replay(shop: Shop, kit: Kit) -> None:
    seen = set()

    async def order(flow: Any) -> None:
        seen.add((flow.id, flow.now(), flow.random.random(), flow.uuid(), flow.uuid()))
        await do(flow.sleep(days=1))

    job = shop.durable(order)
    job.enqueue(), job.enqueue()
    kit.advance(days=1)
    assert len(seen) == 2
    assert {each[1] for each in seen} == {datetime(2026, 1, 1, tzinfo=UTC)}
    assert len({value for each in seen for value in each[2:]}) == 6


def test_lazy_steps_share_one_write(shop: Shop, kit: Kit) -> None:
    async def order(flow: Any) -> None:
        for number in range(50):
            await do(flow.options(lazy=True).step(shop.note, number))
        await do(flow.sleep(days=1))

    handle = shop.durable(order).enqueue()
    kit.run()
    records = kit.client.get(f"coord/flow/{handle.id}/", prefix=True).kvs
    assert (len(records), len({kv.mod_revision for kv in records})) == (51, 1)


def test_a_position_replaces_the_records_of_its_loop(shop: Shop, kit: Kit) -> None:
    def page(flow: Any) -> None:
        shop.note(flow.key)

    async def load_page(flow: Any, at: int) -> Any:
        if at == 60:
            return Done(at)
        await do(flow.step(page, flow))
        if at % 20 == 10:
            await do(flow.sleep(seconds=1))
        return at + 1

    async def stop(flow: Any, state: str) -> Any:
        return Done(state)

    async def load(flow: Any) -> Any:
        await do(flow.step(page, flow))
        at = await repeat(flow, load_page, 0)
        other = await repeat(flow, stop, "another loop")
        return [at, other]

    handle = shop.durable(load).enqueue()
    kit.advance(seconds=2)
    assert shop.app.flows.saved(handle.id) == 50
    assert list(shop.app.flows.view(handle.id).records) == [
        "0/page#1", "@saved#1", "1.50/page#1", "1.50/@sleep#1",
    ]  # fmt: skip
    kit.advance(seconds=1)
    assert handle.result() == [60, "another loop"]
    assert len(shop.effects) == len(set(shop.effects)) == 61


def test_a_full_journal_ends_the_job_with_advice(
    shop: Shop, kit: Kit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(journal, "RECORDS_MAX", 3)

    async def endless(flow: Any) -> None:
        while True:
            await do(flow.step(shop.note, 1))

    assert "use flow.repeat" in shop.durable(endless).enqueue().wait().cause
    assert shop.effects == [1, 1, 1]


@pytest.mark.parametrize(
    ("call", "said"),
    [
        (lambda flow: flow.step(lambda: 1), "has no name; give it one"),
        (lambda flow: flow.step(5), "a step needs a function, not a int"),
        (lambda flow: flow.step(flow.now), "not in a step"),
        (lambda flow: flow.options(retries=1), "no option 'retries'; there are key"),
        (lambda flow: flow.options(max_attempts=0), "attempts_max"),
        (lambda flow: flow.key, "inside a step"),
        (lambda flow: flow.sleep(days=1e12), "up to ten years"),
        (lambda flow: flow.sleep(seconds="1"), "up to ten years"),
        (lambda flow: flow.sleep_until(datetime(2030, 1, 1)), "with a time zone"),  # noqa: DTZ001
        (lambda flow: flow.wait("a/b"), "signal 'a/b'"),
    ],
)
def test_a_wrong_call_says_what_is_wrong(shop: Shop, kit: Kit, call: Any, said: str) -> None:
    async def wrong(flow: Any) -> None:
        await do(call(flow))

    assert said in shop.durable(wrong, max_attempts=1).enqueue().wait().cause


def test_the_kind_of_flow_must_match_the_function() -> None:
    def plain(flow: AsyncFlow) -> None: ...

    async def awaited(flow: Flow) -> None: ...

    def ordinary() -> None: ...

    with pytest.raises(Misuse, match="use AsyncFlow with an `async def`, and Flow with a `def`"):
        App().job(plain)
    with pytest.raises(Misuse, match="use AsyncFlow with"):
        App().job(awaited)
    with pytest.raises(Misuse, match="only durable functions have a version"):
        App().job(version=2)(ordinary)
