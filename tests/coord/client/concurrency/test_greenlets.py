"""The blocking client where threads are not what they seem. Under gevent: tests/integration."""

import sys
import threading
from types import SimpleNamespace

import pytest

import coord
from coord.client.concurrency.portal import Portal
from coord.errors import Misuse
from coord.workers import App


@pytest.fixture
def eventlet(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """What a program has that called eventlet.monkey_patch()."""
    patcher = SimpleNamespace(is_monkey_patched=lambda module: module == "thread")
    monkeypatch.setitem(sys.modules, "eventlet.patcher", patcher)
    return patcher


async def nothing() -> None:
    """Return at once."""


@pytest.mark.usefixtures("eventlet")
def test_under_eventlet_the_client_and_an_application_are_refused_at_once() -> None:
    before = set(threading.enumerate())
    app = App("tcp://127.0.0.1:1")

    @app.job
    def work() -> None: ...

    for use in (lambda: coord.connect("tcp://127.0.0.1:1"), work.enqueue):
        with pytest.raises(Misuse, match=r"eventlet.*thread=False"):
            use()
    assert set(threading.enumerate()) <= before


def test_a_client_is_refused_from_when_eventlet_takes_the_threads(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    portal = Portal()
    patcher = SimpleNamespace(is_monkey_patched=lambda module: module == "thread")
    with monkeypatch.context() as patched:
        patched.setitem(sys.modules, "eventlet.patcher", patcher)
        with pytest.raises(Misuse, match="eventlet"):
            portal.run(nothing())
    portal.run(nothing())
    portal.stop()


def test_eventlet_that_leaves_threads_alone_is_no_hindrance(eventlet: SimpleNamespace) -> None:
    eventlet.is_monkey_patched = lambda module: module == "socket"
    portal = Portal()
    portal.run(nothing())
    portal.stop()
