"""Settings of a worker and of its child processes."""

import re

from attrs import field, frozen
from attrs.validators import and_, ge, le, matches_re

from coord.workers.model.names import check_name
from coord.workers.model.places import Places

APP_PATTERN = r"[\w.]+(:\w+)?"
SLOTS_MAX = 1024
GRACE_S = 5.0  # service managers and container engines kill after 10 s
CLEANUP_S = 2.0
QUEUES_MAX = 64
PLACES_OF_APP = Places()
"""A placeholder for the places of the application, which a child reports after importing it."""
_TAG = re.compile(r"[^\s,]+")


@frozen
class CrewSettings:
    """Settings of a worker's child processes.

    Attributes:
        app: where the job functions are: "package.module:attribute", or a module with one App.
        slots: number of jobs at a time, 1 to 1024.
        jobs_per_child_max: a child is replaced after so many jobs; 0 for never.
        child_memory_bytes_max: a child that uses more memory than this after a job is replaced; 0
            for never.
        child_memory_bytes_hard: limit for the address space of a child; 0 for none.
        cancel_grace_ms: how long a job may continue after it was asked to end; then it is killed.
        include: more modules with jobs, besides those that the application includes.
    """

    app: str = field(validator=matches_re(APP_PATTERN))
    slots: int = field(default=1, validator=ge(1))
    jobs_per_child_max: int = field(default=0, validator=ge(0))
    child_memory_bytes_max: int = field(default=0, validator=ge(0))
    child_memory_bytes_hard: int = field(default=0, validator=ge(0))
    cancel_grace_ms: int = field(default=5_000, validator=ge(0))
    include: tuple[str, ...] = ()


def _names(instance: object, attribute: object, value: tuple[str, ...]) -> None:
    for queue in value:
        check_name("queue", queue)
    if not 1 <= len(set(value)) == len(value) <= QUEUES_MAX:
        raise ValueError(f"1 to {QUEUES_MAX} queues, each named once")


def _name(instance: object, attribute: object, value: str) -> None:
    check_name("worker", value)


@frozen
class WorkerSettings:
    """Settings of a worker.

    Attributes:
        name: its name, unique among living workers.
        crew: settings of its child processes.
        queues: the queues it claims jobs from.
        fair: claim from all queues evenly; if not, from the first one that has jobs.
        ttl_ms: time to live of its session: after so long without a renewal, its jobs go to other
            workers; at least 100.
        grace_s: how long running jobs may continue when the worker is told to stop.
        tags: labels for people.
        places: the keys of its space. Default: the space of the application.
        steward: whether it may become the steward.
        hand_back_s: how long it tries to return jobs when it ends; after that, they return when its
            lease expires.
        cleanup_s: how long jobs may clean up after the grace time, and after them the hooks of
            their processes; then they are killed.
    """

    name: str = field(validator=_name)
    crew: CrewSettings
    queues: tuple[str, ...] = field(default=("default",), validator=_names)
    fair: bool = False
    ttl_ms: int = field(default=10_000, validator=ge(100))
    grace_s: float = field(default=GRACE_S, validator=ge(0))
    tags: tuple[str, ...] = ()
    places: Places = PLACES_OF_APP
    steward: bool = True
    hand_back_s: float = field(default=2.0, validator=and_(ge(0), le(60)))
    cleanup_s: float = field(default=CLEANUP_S, validator=ge(0))
