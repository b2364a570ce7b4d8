"""The kit finds durable functions that would not do the same at each replay."""

import inspect
import itertools
import random
import uuid
from contextlib import nullcontext
from datetime import UTC, datetime
from time import time
from typing import Any

import pytest

from coord.workers import Done, Kit, NotDeterministic
from tests.workers.flows.both import Shop, do, repeat

pytestmark = pytest.mark.parametrize("is_async", [False, True])


@pytest.mark.parametrize(
    ("ask", "source"),
    [
        (lambda: random.random() < 2, "randomness"),
        (lambda: random.choice([1]), "randomness"),
        (lambda: uuid.uuid4(), "randomness"),
        (lambda: time() > 0, "the clock"),
        (lambda: datetime.now(UTC), "the clock"),
    ],
)
def test_use_of_the_clock_or_randomness_is_reported_with_its_line(
    is_async: bool, ask: Any, source: str
) -> None:
    shop = Shop(is_async=is_async)

    async def careful(flow: Any) -> None:
        flow.log.warning("logging asks the clock, too")
        await do(flow.options(key="ask").step(ask))
        flow.now(), flow.uuid(), flow.random.random()

    async def careless(flow: Any) -> None:
        if ask():
            await do(flow.step(shop.note, 1))

    with Kit(shop.app) as kit:
        assert shop.durable(careful).enqueue().result() is None
        shop.durable(careless).enqueue()
        line = inspect.getsourcelines(ask)[1]
        with pytest.raises(NotDeterministic, match=f"uses {source} at test_kit_flows.py:{line};"):
            kit.run()


@pytest.mark.parametrize(
    ("fault", "said"),
    [
        ("arguments", r"note at test_kit_flows.py:\d+ has different arguments .* in `what`"),
        ("more", r"calls note#1 at test_kit_flows.py:\d+, which it did not before"),
        ("fewer", r"does not call note#1 at test_kit_flows.py:\d+"),
        ("unsaved", "returns 1 instead of 3"),
    ],
)
def test_a_replay_must_do_the_same(is_async: bool, fault: str, said: str) -> None:
    shop, runs = Shop(is_async=is_async), itertools.count()

    async def careless(flow: Any) -> int:
        run, tally = next(runs), itertools.count()
        if fault == "arguments" or (fault, run) in (("more", 1), ("fewer", 0)):
            await do(flow.step(shop.note, run))

        async def count(flow: Any, at: int) -> Any:
            next(tally)
            return at + 1 if at < 2 else Done()

        if fault == "unsaved":
            await repeat(flow, count, 0)
        return next(tally)

    with Kit(shop.app), pytest.raises(NotDeterministic, match=said):
        shop.durable(careless).enqueue().result()


@pytest.mark.parametrize(
    ("trap", "said"),
    [
        ("bug", r"is suspended: KeyError at test_kit_flows.py:\d+"),
        ("set", r"loops over a set at test_kit_flows.py:\d+; use sorted"),
    ],
)
def test_traps_are_found_by_line_in_a_function_that_waits(
    is_async: bool, trap: str, said: str
) -> None:
    shop = Shop(is_async=is_async)

    async def careless(flow: Any) -> None:
        names: dict[str, Any] = {"set": {"ann", "bob"}}
        payees = names[trap]
        for payee in payees:
            await do(flow.step(shop.note, payee))
        await do(flow.sleep(days=1))

    with Kit(shop.app) as kit:
        shop.durable(careless).enqueue()
        with pytest.raises(NotDeterministic, match=f"^careless:? {said}"):
            kit.run()


class Cart:
    def __init__(self) -> None:
        self.items: list[str] = []

    def add(self, item: str) -> None:
        self.items.append(item)


@pytest.mark.parametrize(
    ("fault", "said"),
    [
        ("object", "changes its object"),
        ("variable", "changes `total`"),
        ("set", "depends on the order of a set"),
        ("return", "has skipped the recorded"),
        ("none", ""),
    ],
)
def test_the_kit_detects_code_that_would_differ_after_a_worker_restart(
    is_async: bool, fault: str, said: str
) -> None:
    shop, runs, lasting = Shop(is_async=is_async), itertools.count(), Cart()

    async def order(flow: Any) -> None:
        total = 0

        def count() -> None:
            nonlocal total
            total = 1 if fault == "variable" else total

        if fault == "return" and next(runs):
            return
        await do(flow.step((Cart() if fault == "object" else lasting).add, "tea"))
        await do(flow.step(count))
        await do(flow.step(len, sorted({"ann", "zoe"})))
        if fault == "set":
            names = list({"ann", "zoe"})
            await do(flow.step(len, names))
        await do(flow.sleep(hours=1))

    with Kit(shop.app) as kit:
        shop.durable(order).enqueue()
        with pytest.raises(NotDeterministic, match=said) if said else nullcontext():
            kit.advance(hours=1)
