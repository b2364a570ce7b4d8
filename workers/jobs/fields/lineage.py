"""What a job and its outcome store about their position in a family; see `families`."""

from typing import NamedTuple

ANCESTORS_MAX = 8


class Lineage(NamedTuple):
    """The position of a member. Most jobs that the root itself has started need none.

    Attributes:
        ancestors: the nearest ANCESTORS_MAX jobs between the root and this job, oldest first.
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
