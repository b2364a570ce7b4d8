"""Sends Django's signals about a task. A receiver that raises is logged, and changes nothing."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

log = logging.getLogger("coord.django")


def send(signal: Any, sender: type, result: Any) -> None:
    """Call all receivers."""
    with _logged():
        signal.send_robust(sender, task_result=result)


async def send_async(signal: Any, sender: type, result: Any) -> None:
    """See `send`."""
    with _logged():
        await signal.asend_robust(sender, task_result=result)


@contextmanager
def _logged() -> Iterator[None]:
    try:
        yield
    except Exception:  # Django's own log fails for a receiver without a name, such as a partial
        log.exception("a task signal receiver raised an exception")
