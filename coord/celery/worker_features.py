"""Enables features that Celery's workers have only with some brokers.

* Mingle and gossip, with which workers exchange their state. Celery enables them by the name of the
  transport.
* Reports of delayed tasks, which wait in the cluster and not in a worker; see `delayed_tasks.py`.

A worker also says at its start which tasks it would lose if it died.
"""

import logging
import sys
from collections.abc import Callable
from functools import cache
from typing import Any

from coord.celery.channel import Channel
from coord.celery.delayed_commands import extend_commands
from coord.celery.delayed_events import DelayedEvents
from coord.celery.patches import wrap_once

DRIVER = "coord"
STEPS = (
    ("celery.worker.consumer.mingle", "Mingle"),
    ("celery.worker.consumer.gossip", "Gossip"),
)
CONTROL = "celery.worker.control"
NAMED_MAX = 5

log = logging.getLogger("coord.celery")
acks_log = logging.getLogger("coord.celery.acks")  # its own, so that it can be turned off


def enable_worker_features() -> None:
    """Enable the features if this process is a worker; otherwise do nothing."""
    for module, step in STEPS:
        if module in sys.modules:
            getattr(sys.modules[module], step).compatible_transports.add(DRIVER)
    wrap_once("celery.worker.consumer.tasks", "Tasks.start", _start_tasks)
    if CONTROL in sys.modules:
        _extend_worker()


@cache
def _extend_worker() -> None:
    sys.modules["celery.signals"].worker_ready.connect(_warn_of_early_acks)
    extend_commands(sys.modules[CONTROL])


def _warn_of_early_acks(sender: Any, **_: Any) -> None:
    tasks = sender.app.tasks.items()
    names = sorted(
        name for name, task in tasks if not (task.acks_late or name.startswith("celery."))
    )
    if names and sender.connection.transport.driver_type == DRIVER:
        more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
        acks_log.warning(
            "without acks_late, these tasks are lost if the worker dies while they run: %s%s. "
            "Set acks_late=True on tasks that are safe to run twice.",
            ", ".join(names[:NAMED_MAX]),
            more,
        )


def _start_tasks(original: Callable[..., None], step: Any, worker: Any) -> None:
    """Let a worker report delayed tasks. Celery calls this for each new connection."""
    original(step, worker)
    channel = worker.task_consumer.channel
    if isinstance(channel, Channel):
        settings = worker.app.conf
        # Workers that cannot be inspected must not list tasks in place of those that can.
        group = settings.control_exchange if settings.worker_enable_remote_control else ""
        channel.lister_group = group
        if not settings.task_send_sent_event:
            DelayedEvents(worker, group)
