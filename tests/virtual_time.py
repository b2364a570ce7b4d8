"""Runs a test on an event loop whose clock jumps to the next timer."""

import functools
from collections.abc import Callable, Coroutine
from contextlib import closing
from types import SimpleNamespace
from typing import Any

from simulation.cluster.virtual_loop import VirtualLoop


def on_virtual_clock[**P](test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Like `in_loop`, but sleeping takes no time. The test fails if everything waits forever."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        clock = SimpleNamespace(now_s=0.0)
        with closing(VirtualLoop(lambda: clock.now_s, lambda: None)) as loop:
            task = loop.create_task(test(*args, **kwargs))
            while not task.done():
                pause_s = loop.turn()
                assert task.done() or pause_s is not None, "the test waits forever"
                clock.now_s += pause_s or 0
            task.result()

    return run
