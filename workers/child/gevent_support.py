"""Lets the shared child run thread jobs after gevent has replaced threads with greenlets."""

import sys
from typing import Any

from coord.client.concurrency.greenlets import under_gevent
from coord.workers.child.foreign_loop import NOTHING_RUNS, swap_running


def separate_running_loops() -> None:
    """Give each greenlet its own running event loop and task, as each thread has.

    Otherwise a thread job would seem to run in the child's loop. It could then not use
    `asyncio.run`, Django's ORM or coord's blocking calls.
    """
    if not under_gevent():
        return

    def on_switch(event: str, greenlets: tuple[Any, Any]) -> None:
        origin, target = greenlets
        origin._coord_running = swap_running(getattr(target, "_coord_running", NOTHING_RUNS))
        if previous_tracer is not None:
            previous_tracer(event, greenlets)

    previous_tracer = sys.modules["greenlet"].settrace(on_switch)
