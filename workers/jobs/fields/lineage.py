"""What a job and its outcome store about their position in a family; see `families`."""

from typing import NamedTuple

ANCESTORS_MAX = 8
_CLEANUP = "!"
_SHARED = "~"

type Ancestors = tuple[str, ...]


class Lineage(NamedTuple):
    """The position of a member. Most jobs that the root itself has started need none.

    Attributes:
        ancestors: the nearest ANCESTORS_MAX jobs between the root and this job, oldest first.
            Marks can come first, in this order: see `begin_cleanup` and `with_shared_parent`.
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


class Parent(NamedTuple):
    """Which job has started a member of a family.

    Attributes:
        family: the name of the family.
        member: the ID of that job; "" if it is the root.
    """

    family: str
    member: str = ""


def parent_in(family: str, lineage: Lineage) -> Parent | None:
    """Return the parent of a job with these fields; None if it is in no family."""
    member = lineage.ancestors[-1].removeprefix(_CLEANUP) if lineage.ancestors else ""
    return Parent(family, member) if family else None


def begin_cleanup(function_id: str) -> Ancestors:
    """Return the ancestors of a job that a durable function starts to handle its cancellation.

    They are only a mark, so no stop of the function or of its ancestors applies to the job.
    """
    return (_CLEANUP + function_id,)


def cleanup_of(ancestors: Ancestors) -> str:
    """Return the function whose cancellation a job helps to handle; "" if there is none."""
    return ancestors[0][1:] if ancestors and ancestors[0].startswith(_CLEANUP) else ""


def ids_in(ancestors: Ancestors) -> Ancestors:
    """Return some ancestors without their marks."""
    return ancestors[bool(cleanup_of(ancestors)) + bool(shared_job_in(ancestors)) :]


def is_marked(ancestors: Ancestors) -> bool:
    """Tell whether a member with these ancestors passes the stop of its whole family."""
    return bool(ancestors) and ancestors[0].startswith((_CLEANUP, _SHARED))


def list_stoppers(ancestors: Ancestors) -> Ancestors:
    """Return the jobs whose stops apply to a member with these ancestors; "" is the root."""
    if not is_marked(ancestors):
        return ("", *ancestors)
    ids = ids_in(ancestors)
    shared_id = shared_job_in(ancestors)
    return ids[ids.index(shared_id) :] if shared_id in ids else ids


def is_deep(ancestors: Ancestors) -> bool:
    """Tell whether a list of ancestors is full, so that it may omit some."""
    return len(ids_in(ancestors)) == ANCESTORS_MAX


def with_parent(ancestors: Ancestors, parent_id: str) -> Ancestors:
    """Return the ancestors of the jobs that a member starts, given its own."""
    ids = ids_in(ancestors)
    return ancestors[: len(ancestors) - len(ids)] + (*ids, parent_id)[-ANCESTORS_MAX:]


def with_shared_parent(ancestors: Ancestors, parent_id: str) -> Ancestors:
    """Like `with_parent`, for a member that also works for other callers.

    The mark spares its descendants, at any depth, from the stops of the jobs above it.
    """
    unshared = with_parent(without_shared_mark(ancestors), parent_id)
    position = int(bool(cleanup_of(unshared)))
    return (*unshared[:position], _SHARED + parent_id, *unshared[position:])


def shared_job_in(ancestors: Ancestors) -> str:
    """Return the nearest ancestor that also works for other callers; "" if there is none."""
    return next((mark[1:] for mark in ancestors[:2] if mark.startswith(_SHARED)), "")


def without_shared_mark(ancestors: Ancestors) -> Ancestors:
    """Return some ancestors as if none of them worked for other callers."""
    return tuple(each for each in ancestors if not each.startswith(_SHARED))
