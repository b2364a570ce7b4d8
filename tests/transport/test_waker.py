"""`Waker.ring` wakes a waiting thread, and a closed waker never uses its file descriptor."""

import gc
import os
import threading
from pathlib import Path

import pytest

from coord.process.usage import open_files
from coord.transport.waker import Waker
from tests.waiting import TIMEOUT_S

ROUNDS = 300


def test_a_wakeup_before_or_during_a_wait_ends_exactly_one_wait() -> None:
    waker = Waker()
    waker.ring()
    waker.ring()
    assert waker.wait(TIMEOUT_S)
    assert not waker.wait(0)
    ringer = threading.Thread(target=waker.ring)
    ringer.start()
    assert waker.wait(TIMEOUT_S)
    ringer.join()


def test_a_closed_waker_does_not_touch_a_file_that_reuses_its_descriptor(tmp_path: Path) -> None:
    waker = Waker()
    descriptor = waker.descriptor
    with (tmp_path / "other").open("w+b") as other_file:
        waker.close()
        os.dup2(other_file.fileno(), descriptor)
        try:
            waker.ring()
            waker.hush()
            waker.close()
            assert not waker.wait(None)
            assert waker.descriptor == -1
            assert os.fstat(descriptor).st_size == 0
        finally:
            os.close(descriptor)


def test_a_waiting_thread_learns_that_its_waker_was_closed() -> None:
    waker = Waker()
    outcomes: list[bool] = []
    waiting = threading.Thread(target=lambda: outcomes.append(waker.wait(TIMEOUT_S)))
    waiting.start()
    waker.close()
    waiting.join()
    assert outcomes == [False]


def test_closing_wakers_never_write_to_reused_file_descriptors(tmp_path: Path) -> None:
    """Threads ring a waker while it is closed, and a new file probably gets its descriptor."""
    current_waker = Waker()
    file_contents: list[bytes] = []
    is_over = threading.Event()

    def ring() -> None:
        while not is_over.is_set():
            current_waker.ring()

    ringers = [threading.Thread(target=ring) for _ in range(3)]
    for ringer in ringers:
        ringer.start()
    try:
        for number in range(ROUNDS):
            old_waker = current_waker
            current_waker = Waker()
            old_waker.close()
            path = tmp_path / str(number)
            with path.open("w+b"):
                current_waker.wait(TIMEOUT_S)
            file_contents.append(path.read_bytes())
    finally:
        is_over.set()
        for ringer in ringers:
            ringer.join()
    assert not any(file_contents)


def test_a_garbage_collected_waker_closes_its_descriptor() -> None:
    gc.collect()
    before = open_files()
    for _ in range(10):
        Waker().ring()
    assert open_files() < before + 10  # other threads may hold a few for a moment


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_neither_keeps_nor_wakes_the_waker_of_its_parent() -> None:
    waker = Waker()
    child = os.fork()
    if child == 0:
        waker.ring()
        os._exit(0 if waker.descriptor == -1 else 1)
    assert os.waitpid(child, 0)[1] == 0
    assert not waker.wait(0)
    waker.ring()
    assert waker.wait(TIMEOUT_S)
