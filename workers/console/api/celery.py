"""The queues of Celery applications that use this cluster as their broker.

`coord.celery` is built on this package, which must not import it. It is found by its entry point.
"""

from importlib.metadata import entry_points
from typing import Any

import msgspec
from starlette.requests import Request

from coord.workers.console.console import console_of
from coord.workers.console.operation import (
    operation,
)
from coord.workers.jobs.role_fallback import if_permitted

GROUP = "coord.console"


class CeleryQueue(msgspec.Struct):
    """A queue with its numbers of tasks. `idle` counts the connections that wait for one."""

    space: str
    name: str
    ready: int
    held: int
    later: int
    idle: int


@operation("GET /celery", name="list_celery_queues")
async def list_queues(request: Request) -> list[CeleryQueue]:
    """Return all Celery queues with task counts; empty if the user lacks read permission."""
    client = console_of(request).jobs.client
    queues = []
    for entry_point in entry_points(group=GROUP, name="celery"):
        celery: Any = entry_point.load()
        with if_permitted():
            for space in await celery.celery_spaces(client):
                queues += await celery.celery_queues(client, space)
    return msgspec.convert(queues, list[CeleryQueue], from_attributes=True)
