"""The order in which pending TLS handshakes run, and their time limit per poller iteration."""

import itertools
from collections.abc import Iterable
from typing import Any

import pytest

from coord.transport import tls_handshakes
from coord.transport.tls_handshakes import Handshakes


def scheduler(served: list[Any], waiting: Iterable[Any]) -> Handshakes:
    """Return a scheduler that appends to `served`. Letters stand in for the connections."""
    handshakes = Handshakes(lambda connection, _now_ms: served.append(connection))
    for connection in waiting:
        handshakes.add(connection)
    return handshakes


@pytest.fixture(autouse=True)
def three_handshakes_per_round(monkeypatch: pytest.MonkeyPatch) -> None:
    clock_ms = itertools.count(0.0, 2.0)  # each step takes 2 ms, and a round ends after 5 ms
    monkeypatch.setattr(tls_handshakes, "monotonic_ms", lambda: next(clock_ms))


def test_handshakes_run_newest_first_and_are_limited_per_round() -> None:
    served: list[Any] = []
    handshakes = scheduler(served, "abcdefg")
    handshakes.flush()
    assert served == list("gfe")
    assert handshakes.has_arrived
    handshakes.flush()
    handshakes.flush()
    assert served == list("gfedcba")
    assert not handshakes.has_arrived


def test_a_connection_that_is_added_again_keeps_its_position() -> None:
    served: list[Any] = []
    scheduler(served, "aba").flush()
    assert served == list("ba")


def test_a_discarded_connection_is_skipped() -> None:
    served: list[Any] = []
    connections: list[Any] = ["open", "closed"]
    still_open, closed = connections
    handshakes = scheduler(served, connections)
    handshakes.discard(closed)
    handshakes.discard(closed)  # a second call is harmless
    assert still_open in handshakes
    assert closed not in handshakes
    handshakes.flush()
    assert served == [still_open]
