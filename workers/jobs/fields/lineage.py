"""What a job and its outcome store about their position in a family; see `families`."""

from typing import NamedTuple

ANCESTORS_MAX = 8
_CLEANUP = "!"

type Ancestors = tuple[str, ...]


class Lineage(NamedTuple):
    """The position of a member. Most jobs that the root itself has started need none.

    Attributes:
        ancestors: the nearest ANCESTORS_MAX jobs between the root and this job, oldest first.
            If the job is part of a cleanup, they begin below its mark; see `begin_cleanup`.
        since_unix_ms: when the oldest ancestor below the root was created.
        is_background: whether a scheduled run can succeed before this job has ended.
    """

    ancestors: tuple[str, ...] = ()
    since_unix_ms: int = 0
    is_background: bool = False


NO_LINEAGE = Lineage()
"""Only this object is omitted when a job is encoded; an equal one is not."""


class Branch(NamedTuple):
    """Where to find the jobs that one job has started.

    Attributes:
        family: the name of their family.
        ancestors: as in their `Lineage`. The last is the job itself; there are none for the root.
        spawned: how many jobs the root has spawned, unless an `Added` record counts them.
        holds_run: whether they keep the run of the root from succeeding now.
    """

    family: str
    ancestors: tuple[str, ...] = ()
    spawned: int = 0
    holds_run: bool = False


def begin_cleanup(function_id: str) -> Ancestors:
    """Return the ancestors of a job that a durable function starts to handle its cancellation.

    They are only a mark, so no stop of the function or of its ancestors applies to the job.
    """
    return (_CLEANUP + function_id,)


def cleanup_of(ancestors: Ancestors) -> str:
    """Return the function whose cancellation a job helps to handle; "" if there is none."""
    return ancestors[0][1:] if ancestors and ancestors[0].startswith(_CLEANUP) else ""


def ids_in(ancestors: Ancestors) -> Ancestors:
    """Return some ancestors without the mark of a cleanup."""
    return ancestors[1:] if cleanup_of(ancestors) else ancestors


def is_deep(ancestors: Ancestors) -> bool:
    """Tell whether a list of ancestors is full, so that it may omit some."""
    return len(ids_in(ancestors)) == ANCESTORS_MAX


def with_parent(ancestors: Ancestors, parent_id: str) -> Ancestors:
    """Return the ancestors of the jobs that a member starts, given its own."""
    mark = ancestors[:1] if cleanup_of(ancestors) else ()
    return mark + (*ids_in(ancestors), parent_id)[-ANCESTORS_MAX:]
