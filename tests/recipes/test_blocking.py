"""The blocking face of the recipes: the same objects, used from threads."""

import contextlib
import importlib
import random
import threading
import time
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

from coord import aio, ops
from coord.client.blocking import Client, Session
from coord.client.config.settings import Settings
from coord.errors import Misuse, NotDone, Refused
from coord.recipes import blocking
from coord.recipes.errors import NotHolder, SessionLost, StillHeld
from coord.recipes.gates.conditions import Signal
from simulation.cluster.harness.instant_node import InstantDialer, InstantNode
from tests.waiting import TIMEOUT_S

NODE = "tcp://node:1"


@pytest.fixture
def client() -> Iterator[Client]:
    """Return a blocking client of a store in this process."""
    node = InstantNode(lambda: time.monotonic() * 1000.0)
    settings = Settings(
        endpoints=(NODE,),
        timeout_ms=5_000.0,
        make_dialer=lambda: InstantDialer({NODE: node}),
        draw=random.Random(7).randint,
    )
    with Client(lambda: aio.Client(settings)) as made:
        yield made


def test_a_lock_is_taken_held_and_released_by_threads(client: Client) -> None:
    count = 0

    def work() -> None:
        nonlocal count
        with client.session() as session:
            lock = blocking.Lock(client, "l")
            for _ in range(5):
                with lock.acquire(session) as hold:
                    seen = count
                    assert client.txn([hold.guard()], [ops.put("effect")]).succeeded
                    count = seen + 1

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT_S)
    assert count == 20
    assert client.get("l/", prefix=True).count == 0


def test_blocking_recipes_pass_on_results_and_exceptions(client: Client) -> None:
    with client.session() as s1, client.session() as s2:
        lock = blocking.Lock(client, "l", "me")
        hold = lock.acquire(s1)
        assert isinstance(hold.token, int)
        assert lock.try_acquire(s2) is None
        with pytest.raises(StillHeld):
            lock.acquire(s2, timeout=0.02)
        assert [each.value for each in lock.contenders()] == [b"me"]
        hold.release()
        with pytest.raises(NotHolder):
            hold.release()
        with pytest.raises(Misuse):
            blocking.Lock(client, "")
        with pytest.raises(AttributeError):
            lock.no_such_method()  # type: ignore[attr-defined]


def test_an_election_is_led_and_observed(client: Client) -> None:
    with client.session() as session:
        election = blocking.Election(client, "o/")
        leadership = election.campaign(session, "me")
        seen = election.leader()
        assert seen is not None
        assert seen.value == b"me"
        for leader in election.observe():
            assert leader.token == leadership.token
            break
        leadership.resign()


def test_items_go_through_a_queue_and_a_mirror_follows(client: Client) -> None:
    queue = blocking.Queue(client, "q/")
    with client.session() as session, blocking.Mirror(client, "q/done/") as mirror:
        queue.put("body")
        consumer = blocking.Consumer(queue, session, "me")
        (item,) = consumer.take()
        consumer.complete(item, "result")
        mirror.change()
        assert len(mirror.keys) == 1


def test_all_gates_and_queues_have_blocking_versions(client: Client) -> None:
    with client.session() as session:
        delayed = blocking.DelayQueue(client, "d/")
        moving = threading.Thread(target=_move_until_closed, args=(delayed, session))
        moving.start()
        delayed.put("later", delay=0.005)
        (item,) = blocking.Consumer(delayed, session, "me").take()
        assert item.body == b"later"
        named = blocking.IdQueue(client, "i/")
        named.put("body", name="job")
        assert named.remove("job")
        queue = blocking.PriorityQueue(client, "p/")
        gate = blocking.Gate(client, "p/gate", Signal("go"))
        queue.put("a")
        gate.force("me")
        (item,) = blocking.Consumer(queue, session, "me", gate).take()
        assert gate.wait().by == "me"
    moving.join(TIMEOUT_S)
    assert not moving.is_alive()


def _move_until_closed(queue: blocking.DelayQueue, session: Session) -> None:
    with contextlib.suppress(SessionLost, Refused):
        blocking.Mover(queue, session).run()


def test_a_transaction_runs_a_function_that_blocks(client: Client) -> None:
    def work(transaction: Any) -> int:
        number = int(transaction.get("n") or b"0") + 1
        transaction.put("n", str(number))
        return number

    assert [blocking.transact(client, work) for _ in range(3)] == [1, 2, 3]


def test_counters_latches_and_barriers_have_blocking_versions(client: Client) -> None:
    assert blocking.Counter(client, "c").add(2) == 2
    with blocking.Latch(client, "latch/") as latch:
        assert latch.wait().token > 0
    with client.session() as session:
        blocking.DoubleBarrier(client, "b", 1).enter(session).leave()


def test_using_a_recipe_of_a_closed_client_raises_misuse(client: Client) -> None:
    lock = blocking.Lock(client, "l")
    session = client.session()
    client.close()
    with pytest.raises(Misuse):
        lock.acquire(session)


@pytest.mark.parametrize("name", blocking.RECIPES)
def test_every_name_is_a_recipe(name: str) -> None:
    module = importlib.import_module(f"coord.recipes.{blocking.RECIPES[name]}")
    assert getattr(blocking, name).__doc__ == getattr(module, name).__doc__


def test_unknown_names_are_not_exported() -> None:
    with pytest.raises(AttributeError):
        blocking.__getattr__("NoSuchRecipe")


def test_a_plain_builder_gets_a_blocking_leadership_and_may_use_the_client(client: Client) -> None:
    def compute(leadership: "blocking.Leadership") -> str:
        leadership.proclaim("half way")
        return str(client.txn([leadership.guard()], [ops.put("effect")]).succeeded)

    build = blocking.Build(client, "b/")
    with client.session() as session:
        first = build.take_part(session, compute, "n1")
        second = build.take_part(session, compute=lambda _: "two", after=first.revision)
    assert (first.value, second.version) == (b"True", 2)
    assert build.wait(after=first.revision) == second


def test_blocking_recipes_and_what_they_return_are_instances_of_their_classes(
    client: Client,
) -> None:
    class ReportLock(blocking.Lock):
        def __init__(self, client: Client) -> None:
            super().__init__(client, "classes/report")

    lock = ReportLock(client)
    assert isinstance(lock, blocking.Lock | None)
    with client.session(ttl=timedelta(seconds=30)) as session, lock.acquire(session) as hold:
        assert session.ttl_ms == 30_000
        assert isinstance(hold, blocking.Hold)
        assert {"token", "release"} <= set(dir(hold))
        with client.session(ttl=timedelta(seconds=30)) as other, pytest.raises(NotDone):
            lock.acquire(other, timeout=timedelta(milliseconds=20))
    assert blocking.transact(client, type, max_attempts=1) is blocking.Transaction
