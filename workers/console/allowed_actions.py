"""Finds out what a user may do, so that pages show only the buttons that work.

This is calculated from the keys that each action writes. The cluster checks every request itself; a
test compares the two.
"""

from collections.abc import Callable, Iterable
from fnmatch import fnmatchcase

from coord.auth.permission_set import PermissionSet, span_of
from coord.client import ops
from coord.workers.console.console import Console
from coord.workers.jobs.interfaces import permissions_of
from coord.workers.jobs.keys import Places
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.schedules.edits.editable import find_editable_names
from coord.workers.schedules.keys import SchedulePlaces

Allowed = dict[str, bool | list[str]]
"""For each action: whether it is allowed, or for which queues or schedules."""

_QUEUE_ACTIONS: dict[str, Callable[[Places, str], Iterable[bytes]]] = {
    "jobs/cancel": lambda places, queue: (
        *_list_job_prefixes(places, queue),
        places.cancels + f"{queue}:".encode(),
    ),
    "jobs/end-retries": lambda places, queue: (
        *_list_job_prefixes(places, queue),
        places.cancels + f"{queue}:".encode(),
    ),
    "jobs/retry": lambda places, queue: (
        *_list_job_prefixes(places, queue),
        places.queue(queue).dead,
        places.groups,
    ),
    "jobs/delete": lambda places, queue: (
        *_list_job_prefixes(places, queue),
        places.queue(queue).dead,
        places.groups,
    ),
    "jobs/start": lambda places, queue: _list_job_prefixes(places, queue),
    "queues/pause": lambda places, queue: (places.queue(queue).shut, places.queue(queue).pauser),
    "queues/resume": lambda places, queue: (places.queue(queue).shut, places.queue(queue).pauser),
}
_ACTIONS: dict[str, Callable[[Places], Iterable[bytes]]] = {
    "limits": lambda places: (places.limits, places.queues),
    "schedules": lambda places: (places.schedules,),
    "schedules/run": lambda places: (SchedulePlaces(places).states, places.queues, places.uniques),
    "schedules/cancel": lambda places: (
        SchedulePlaces(places).backfills,
        places.queues,
        places.pipelines,
    ),
    "gates": lambda places: (places.gates, places.queues),
    "builds/rebuild": lambda places: (places.queues, places.uniques, places.limits),
    "builds/rollback": lambda places: (places.builds,),
    "builds/delete": lambda places: (places.builds,),
    "problems": lambda places: (places.acknowledgements,),
    "jobs/continue": lambda places: (places.groups,),
    "jobs/signal": lambda places: (places.signals,),
    "jobs/wake": lambda places: (
        places.space,
    ),  # a running job is written under its worker's lease
    "jobs/redo": lambda places: (places.flows, places.queues, places.due),
    "jobs/resolve": lambda places: (places.flows, places.queues, places.due),
    "jobs/answer": lambda places: (places.flows, places.queues, places.due),
    "pipelines": lambda places: (places.pipelines,),
    # A command is written under the worker's lease, which also holds its jobs. The cluster requires
    # permission for all keys of a lease.
    "workers": lambda places: (places.space,),
}
"""The prefixes that each action writes."""


async def find_allowed_actions(console: Console) -> Allowed:
    """Return what the user of a console may do at present."""
    user = console.cluster_user
    places = console.jobs.places
    if not user:
        return {action: True for action in (*_QUEUE_ACTIONS, *_ACTIONS)}
    granted = await permissions_of(console.jobs.client)
    permissions = PermissionSet(granted)
    allowed: Allowed = {
        action: _may_write(permissions, keys(places)) for action, keys in _ACTIONS.items()
    }
    if not allowed["schedules"]:
        allowed["schedules"] = find_editable_names(granted, SchedulePlaces(places)) or False
    # A reviewer may write single keys of any pipeline, but no prefix.
    pipelines = PipelinePlaces(places)
    allowed["pipelines/signal"] = permissions.may_write(
        *span_of(pipelines.signal("any", "any"), b"")
    )
    allowed["pipelines/reject"] = permissions.may_write(*span_of(pipelines.run("any"), b""))
    # A user who may edit a schedule can ask the steward to run it.
    allowed["schedules/run"] = allowed["schedules/run"] or allowed["schedules"]
    if _may_write(
        permissions, (places.queues, places.due, places.cancels, places.uniques, places.groups)
    ):
        return allowed | dict.fromkeys(_QUEUE_ACTIONS, True)
    queues = await console.jobs.queues()
    for action, keys_of in _QUEUE_ACTIONS.items():
        allowed[action] = [
            queue for queue in queues if _may_write(permissions, keys_of(places, queue))
        ]
    return allowed


async def offered_functions(console: Console, known: set[str]) -> set[str]:
    """Return the function names to offer in the schedule form.

    A user who may edit only some schedules is offered the functions that those schedules run. Other
    users are offered all `known` functions.
    """
    patterns = (await find_allowed_actions(console))["schedules"]
    if not isinstance(patterns, list):
        return known
    schedules = (listed.schedule for listed in await console.schedules.list())
    used_functions = {
        schedule.job.name
        for schedule in schedules
        if schedule.pipeline is None
        and any(fnmatchcase(schedule.name, pattern) for pattern in patterns)
    }
    return used_functions or known  # a role must be able to create its first schedule


def _may_write(permissions: PermissionSet, prefixes: Iterable[bytes]) -> bool:
    return all(
        permissions.may_write(*span_of(prefix, ops.prefix_end(prefix))) for prefix in prefixes
    )


def _list_job_prefixes(places: Places, queue: str) -> tuple[bytes, ...]:
    queue_places = places.queue(queue)
    return queue_places.ready, queue_places.later, queue_places.parked, queue_places.done
