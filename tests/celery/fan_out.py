"""A Celery application whose worker kills itself while it sends the body of a chord.

The variable KILL_AT names the moment; see `arm`.
"""

import itertools
import os
import signal
from typing import Any

from celery import Celery

from coord.celery.large_values import LargeValues
from coord.celery.publisher import Publisher

app = Celery("fan_out")
app.conf.broker_connection_retry_on_startup = True
app.conf.broker_transport_options = {"lease_seconds": 2}


def kill_after(owner: type, method: str, count: int, *, before: bool = False) -> None:
    original, calls = getattr(owner, method), itertools.count(1)

    async def called(*args: Any) -> Any:
        is_last = next(calls) == count
        result = None if is_last and before else await original(*args)
        if is_last:
            os.killpg(0, signal.SIGKILL)
        return result

    setattr(owner, method, called)


def arm() -> None:
    match os.environ.get("KILL_AT"):
        case "storing":
            kill_after(LargeValues, "shorten", 3)  # the first call is for the result of the header
        case "committed":
            kill_after(Publisher, "send", 1, before=True)
        case "publishing":
            kill_after(Publisher, "send", 1)


@app.task(name="early", ignore_result=True)
def early() -> None:
    arm()


@app.task(name="late", ignore_result=True, acks_late=True)
def late() -> None:
    arm()
