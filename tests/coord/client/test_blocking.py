"""The blocking face: the same client, used from threads."""

import inspect
import os
import random
import threading
import time
from collections.abc import Callable

import pytest

from coord import aio
from coord.client import blocking
from coord.client.config.settings import Settings
from coord.errors import HistoryCompacted, Misuse, Unavailable
from coord.protocol.frames import WriteFrame
from coord.protocol.requests import LeaseRevoke
from simulation.cluster.harness.instant_node import InstantDialer, InstantNode
from tests.waiting import TIMEOUT_S

NODE = "tcp://node:1"


def connected(timeout_ms: float = 5_000.0) -> tuple[blocking.Client, InstantNode]:
    node = InstantNode(lambda: time.monotonic() * 1000.0)
    settings = Settings(
        endpoints=(NODE,),
        timeout_ms=timeout_ms,
        make_dialer=lambda: InstantDialer({NODE: node}),
        draw=random.Random(7).randint,
    )
    return blocking.Client(lambda: aio.Client(settings)), node


def test_blocking_client_puts_and_gets() -> None:
    client, _ = connected()
    with client:
        client.put("k", "v")
        assert client.get("k").kvs[0].value == b"v"


def test_blocking_and_async_clients_have_the_same_signatures() -> None:
    def public(face: type) -> dict[str, list[str]]:
        return {
            name: list(inspect.signature(method).parameters)
            for name, method in inspect.getmembers(face, inspect.isfunction)
            if not name.startswith("_")
        }

    assert public(blocking.Client) == public(aio.Client)


def test_many_threads_use_one_client_at_once() -> None:
    client, _ = connected()

    def work(number: int) -> None:
        for at in range(20):
            client.put(f"k{number:02}{at:02}", "v")

    with client:
        threads = [threading.Thread(target=work, args=(number,)) for number in range(20)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert client.get("k", prefix=True, count_only=True).count == 400


def test_a_watch_is_an_iterator() -> None:
    client, _ = connected()
    with client, client.watch("k") as watch:
        client.put("k", "1")
        client.put("k", "2")
        values: list[bytes] = []
        for batch in watch:
            values += [event.kv.value for event in batch.events]
            if len(values) == 2:
                break
        assert values == [b"1", b"2"]


def test_take_gives_up_when_the_time_has_passed() -> None:
    client, _ = connected()
    with client, client.watch("k") as watch:
        assert watch.take(timeout=0.001) is None


def test_canceling_ends_the_iteration_of_another_thread() -> None:
    client, _ = connected()
    with client:
        watch = client.watch("k")
        thread = threading.Thread(target=lambda: list(watch))
        thread.start()
        watch.cancel()
        thread.join(TIMEOUT_S)
        assert not thread.is_alive()
        assert watch.ended


def test_the_error_that_ends_a_watch_is_raised() -> None:
    client, _ = connected()
    with client:
        for at in range(4):
            client.put("k", f"{at}")
        client.compact(4)
        with pytest.raises(HistoryCompacted):
            next(client.watch("k", start_revision=2))


def test_a_session_is_kept_and_revoked_at_the_end() -> None:
    client, node = connected()
    with client:
        with client.session(ttl=5) as session:
            client.put("me", lease=session.lease)
            assert node.store.lease_count == 1
        assert node.store.lease_count == 0
        assert not session.lost.is_set()


def test_session_loss_wakes_its_waiters() -> None:
    client, node = connected()
    told = threading.Event()
    with client:
        session = client.session(ttl=0.3, on_lost=told.set)
        node.apply(WriteFrame(1, 0, 1, (LeaseRevoke(session.lease),)))
        assert session.lost.wait(TIMEOUT_S)
        assert told.wait(TIMEOUT_S)


def test_a_closed_client_refuses() -> None:
    client, _ = connected()
    client.close()
    client.close()
    with pytest.raises(Misuse):
        client.put("k")


def test_closing_leaves_no_thread() -> None:
    before = set(threading.enumerate())
    client, _ = connected()
    client.put("k")
    client.close()
    assert set(threading.enumerate()) <= before


def test_a_failed_connect_leaves_no_thread() -> None:
    def make() -> aio.Client:
        raise Misuse("no such address")

    before = set(threading.enumerate())
    with pytest.raises(Misuse):
        blocking.Client(make)
    assert set(threading.enumerate()) <= before


def test_a_callback_that_waits_for_the_client_is_refused_instead_of_hanging() -> None:
    client, node = connected()
    found: list[BaseException] = []
    told = threading.Event()

    def on_lost() -> None:
        try:
            client.put("k")
        except Misuse as error:
            found.append(error)
        told.set()

    with client:
        session = client.session(ttl=0.3, on_lost=on_lost)
        node.apply(WriteFrame(1, 0, 1, (LeaseRevoke(session.lease),)))
        assert told.wait(TIMEOUT_S)
    assert len(found) == 1


def in_child(work: Callable[[], object]) -> object:
    """Do `work` in a forked process; return the number it returned, or the name of its error."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            told = str(work())
        except BaseException as error:  # noqa: BLE001 - the parent is told
            told = type(error).__name__
        os.write(writing, told.encode())
        os._exit(0)
    os.close(writing)
    os.waitpid(child, 0)
    with open(reading, "rb") as answer:
        return answer.read().decode()


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_forked_child_connects_again_and_leaves_the_sessions_to_its_parent() -> None:
    client, _ = connected()
    with client:
        client.put("k")
        session, watch = client.session(), client.watch("k")
        assert in_child(lambda: client.put("k").revision) == "3"
        assert in_child(session.lost.is_set) == "True"
        assert in_child(watch.take) == "Misuse"
        assert not session.lost.is_set()
        assert in_child(lambda: client.close()) == "None"
        client.put("k")


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_client_that_was_not_used_before_a_fork_works_on_both_sides() -> None:
    client, _ = connected()
    with client:
        assert in_child(lambda: client.put("k", "child").revision) == "2"
        client.put("k", "parent")
        assert client.get("k").kvs[0].value == b"parent"


def test_an_unanswered_request_ends_at_its_deadline() -> None:
    client, node = connected(timeout_ms=50)
    with client:
        client.put("k")
        for channel in list(node.channels):
            channel.send = lambda payload: False  # type: ignore[method-assign]
        with pytest.raises(Unavailable):
            client.get("k")
