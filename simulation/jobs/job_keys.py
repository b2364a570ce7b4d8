"""Finds the job that a key belongs to, and what the key means for it."""

from enum import Enum

from attrs import frozen

from coord.errors import Misuse
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places


class Kind(Enum):
    """The kinds of keys for a job."""

    READY = "ready"
    HELD = "held"
    LATER = "later"
    PARKED = "parked"
    DONE = "done"
    DEAD = "dead"
    DUE_RUN = "due/run"
    DUE_EXPIRE = "due/expire"
    DUE_FORGET = "due/forget"
    CANCEL = "cancel"
    UNIQUE = "unique"
    SPAWN = "spawn"
    WAITING = "waiting"
    ADMITTED = "admitted"
    GROUP_OPEN = "group/open"
    GROUP_ENDED = "group/ended"
    KEPT = "group/kept"
    LEFT = "left"
    ERROR = "error"


_INDEX = frozenset(
    {
        Kind.DUE_RUN, Kind.DUE_EXPIRE, Kind.DUE_FORGET, Kind.CANCEL, Kind.UNIQUE, Kind.WAITING,
        Kind.ADMITTED, Kind.GROUP_OPEN, Kind.LEFT, Kind.SPAWN,
    }
)  # fmt: skip


@frozen
class JobKey:
    """One key of a job.

    Attributes:
        kind: its kind.
        job: the id of the job.
        of: the worker, Unix time in ms, hash, limit or group in the key.
    """

    kind: Kind
    job: JobId
    of: str = ""

    @property
    def is_index(self) -> bool:
        """Whether the key must be deleted when the job ends."""
        return self.kind in _INDEX


def parse_job_key(places: Places, key: bytes) -> JobKey | None:
    """Return the meaning of a key; None if it does not belong to a job."""
    parts = key.removeprefix(places.space).decode(errors="replace").split("/")
    try:
        match parts:
            case ["queue", queue, "held", worker, item]:
                return JobKey(Kind.HELD, _job(queue, item), worker)
            case ["queue", queue, "ready" | "later" | "parked" | "done" | "dead" as place, item]:
                return JobKey(Kind(place), _job(queue, item))
            case ["queue", _, "left", RELEASED.kind, *_]:
                return None  # only a hint to workers, which delete it
            case ["queue", queue, "left", kind, "jobs" | "taken", *_, item]:
                return JobKey(Kind.LEFT, _job(queue, item), kind)
            case ["due", digits, kind, job]:
                return JobKey(Kind(f"due/{kind}"), JobId.parse(job), str(int(digits, 16)))
            case ["cancel", job]:
                return JobKey(Kind.CANCEL, JobId.parse(job))
            case ["unique" | "spawn" as kind, unique, job]:
                return JobKey(Kind(kind), JobId.parse(job), unique)
            case ["limit", limit, "waiting" | "admitted" as kind, job]:
                return JobKey(Kind(kind), JobId.parse(job), limit)
            case ["group", "@error", queue, _, state, _, item]:
                return JobKey(Kind.ERROR, _job(queue, item), state)
            case ["group", group, "open" | "ended" | "kept" as kind, job]:
                return JobKey(Kind(f"group/{kind}"), JobId.parse(job), group)
    except Misuse, ValueError:
        return None
    return None


def _job(queue: str, item: str) -> JobId:
    return JobId.parse(f"{queue}:{item}")
