"""A billing service that does not mention coord. `observations.py` runs it on several brokers.

Tasks communicate with the observer through files in the current folder.
"""

import os
from pathlib import Path

from celery import Celery
from celery.exceptions import Ignore

from tests.waiting import until

PERIOD_S = 0.5
BROKER = os.environ.get("BILLING_BROKER")

app = Celery("billing", broker=BROKER, backend=BROKER)
app.conf.update(
    broker_connection_retry_on_startup=True,
    task_default_queue="billing",
    task_track_started=True,
    result_extended=True,
    task_routes={"billing.sweep": {"queue": "billing-periodic"}},
    beat_schedule={"sweep": {"task": "billing.sweep", "schedule": PERIOD_S}},
)

rpc = Celery("billing", broker=BROKER, backend="rpc://", set_as_current=False)
"""The same service with `rpc://` results. Its workers take the queue "rpc"."""
rpc.conf.update(broker_connection_retry_on_startup=True, task_default_queue="rpc")


def pause_at(name):
    """Tell the observer that a task has come this far, and wait until it may continue."""
    Path(f"{name}.reached").touch()
    until(Path(f"{name}.continue").exists)


@app.task(name="echo")
def echo(value=None, **_):
    return value


@app.task(name="add")
def add(*numbers):
    return sum(sum(number) if isinstance(number, list) else number for number in numbers)


@app.task(name="refuse")
def refuse(*_):
    raise ValueError("card refused", 51)


@app.task(name="charge", bind=True, max_retries=2)
def charge(self, refusals):
    if self.request.retries < refusals:
        raise self.retry(countdown=0.1, exc=ConnectionError("bank is away"))
    return self.request.retries


@app.task(name="hold", acks_late=True)
def hold(name):
    pause_at(name)


@app.task(name="report", bind=True)
def report(self, name, states):
    """Report two steps in each state, and pause after them."""
    for number, state in enumerate(states):
        for step in (1, 2):
            self.update_state(state=state, meta={"state": number, "step": step})
        pause_at(f"{name}-{number}")
    return name


@app.task(name="own_state", bind=True)
def own_state(self):
    result = self.AsyncResult(self.request.id)
    return result.state, sorted(result.info)


@app.task(name="give_up", bind=True)
def give_up(self):
    self.update_state(state="GIVEN_UP", meta={"why": "no address"})
    Path("given-up").touch()
    raise Ignore
