"""Describing an exception gives Python's own text, and needs no new thread in a child."""

import threading
import traceback

import pytest

from coord.workers.child import exception_text
from coord.workers.child.exception_text import NoAnswer, traceback_of


def fail(table, key):
    try:
        return table["a"] + table[key]
    except KeyError as error:
        raise ExceptionGroup(f"no {key}", [error, OSError(key)]) from error


def test_cached_frames_give_the_text_of_the_standard_library():
    for table, key in [({"a": 1}, "b"), ({"a": 1}, "c"), ({}, "b")]:  # the last has other carets
        with pytest.raises(ExceptionGroup) as raised:
            fail(table, key)
        expected = "".join(traceback.format_exception(raised.value)).rstrip()
        assert traceback_of(raised.value) == expected


def test_one_thread_is_reused_until_a_text_hangs(monkeypatch):
    threads = exception_text._TextThreads()
    threads.is_reusing = True
    used = []

    def format_text():
        used.append(threading.current_thread())
        return "text"

    assert [threads.call(format_text) for _ in range(3)] == ["text"] * 3
    assert len(set(used)) == 1
    release = threading.Event()
    with monkeypatch.context() as patch, pytest.raises(NoAnswer):  # noqa: PT012
        patch.setattr(exception_text, "ANSWER_S", 0.01)
        threads.call(lambda: str(release.wait()))
    threads.is_reusing = False
    assert threads.call(format_text) == "text"
    assert used[-1] is not used[0]
    assert not used[-1].is_alive()
    release.set()
    used[0].join()
