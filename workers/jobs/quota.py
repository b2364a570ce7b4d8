"""A quota, which bounds the unfinished jobs of a queue or a space, and its usage. No I/O."""

import re
from collections.abc import Mapping

import msgspec
from attrs import frozen

from coord.errors import Misuse
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.fields.names import check_name

SPACE = "space"
QUEUE_PREFIX = "queue."
_NUMBER_MAX = 2**53
_SIZE = re.compile(r"(\d{1,16}(?:\.\d{1,9})?) *(?:([kmgt])(i?))?b?", re.ASCII)


class Quota(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The maximum number and size of unfinished jobs in a queue or space; 0 means no maximum.

    Attributes:
        max_jobs: their number.
        max_bytes: their stored size, with arguments, options and the history of attempts.
    """

    max_jobs: int = 0
    max_bytes: int = 0

    def __str__(self) -> str:
        jobs = f"{self.max_jobs:,} job{'s' * (self.max_jobs != 1)}"
        parts = ((jobs, self.max_jobs), (size_text(self.max_bytes), self.max_bytes))
        return " and ".join(text for text, maximum in parts if maximum)


class Usage(msgspec.Struct, frozen=True, array_like=True):
    """A number of jobs and their stored size. The size is 0 unless a quota limits it."""

    jobs: int = 0
    size_bytes: int = 0

    def __add__(self, other: Usage) -> Usage:
        return Usage(self.jobs + other.jobs, self.size_bytes + other.size_bytes)

    def share_of(self, quota: Quota) -> float:
        """Return the fraction of a quota that this usage takes; 1 means full."""
        pairs = ((self.jobs, quota.max_jobs), (self.size_bytes, quota.max_bytes))
        return max((used / maximum for used, maximum in pairs if maximum), default=0.0)


@frozen
class QuotaView:
    """A quota with its usage.

    Attributes:
        name: "space" or "queue.Q".
        quota: the configured maximums.
        jobs: the number of waiting and running jobs.
        size_bytes: their stored size; 0 unless the quota has `max_bytes`.
    """

    name: str
    quota: Quota
    jobs: int
    size_bytes: int

    @property
    def share(self) -> float:
        """The fraction of the quota in use. It is 1 when full, and can exceed 1."""
        return Usage(self.jobs, self.size_bytes).share_of(self.quota)

    @property
    def is_full(self) -> bool:
        """Whether one more job of average size would be rejected."""
        mean_bytes = self.size_bytes // max(self.jobs, 1)
        return Usage(self.jobs + 1, self.size_bytes + mean_bytes).share_of(self.quota) > 1

    def __str__(self) -> str:
        max_jobs = self.quota.max_jobs
        max_bytes = self.quota.max_bytes
        jobs = f"{self.jobs:,} of {max_jobs:,} jobs" if max_jobs else f"{self.jobs:,} jobs"
        size = f", {size_text(self.size_bytes)} of {size_text(max_bytes)}" if max_bytes else ""
        return jobs + size


def quotas_over(queue: str, quotas: Mapping[str, Quota]) -> list[str]:
    """Return the names of those quotas that count the jobs of a queue."""
    return [name for name in (QUEUE_PREFIX + queue, SPACE) if name in quotas]


def check_quota_name(name: object) -> str:
    """Return `name` if it is "space" or "queue.NAME"; otherwise raise Misuse."""
    if name == SPACE:
        return SPACE
    if not (isinstance(name, str) and name.startswith(QUEUE_PREFIX)):
        detail = f"quota {name!r:.100}: use 'queue.NAME' for one queue, or 'space' for all queues"
        raise Misuse(detail)
    return QUEUE_PREFIX + check_name("queue", name.removeprefix(QUEUE_PREFIX))


def check_quota(quota: object) -> Quota:
    """Return a quota; raise Misuse if it bounds nothing, or a number is out of range."""
    if not isinstance(quota, Quota) or not (quota.max_jobs or quota.max_bytes):
        raise Misuse("a Quota needs max_jobs or max_bytes above 0")
    check_whole("max_jobs", quota.max_jobs, 0, _NUMBER_MAX)
    check_whole("max_bytes", quota.max_bytes, 0, _NUMBER_MAX)
    return quota


def decode_quota(stored: bytes) -> Quota | None:
    """Return a stored quota; None if it is unreadable."""
    try:
        return msgspec.json.decode(stored, type=Quota)
    except UNREADABLE:
        return None


def parse_size(text: str) -> int:
    """Return the bytes of a text such as "500MB", "1.5 GiB" or "64Mi"; raise Misuse for others."""
    match = _SIZE.fullmatch(text.strip().lower())
    if match is None:
        raise Misuse(
            f"size {text!r:.100}: expected a number of bytes, or a size such as 500MB or 2GiB"
        )
    number, prefix, binary = match.groups()
    base = 1024 if binary else 1000
    exponent = "kmgt".index(prefix) + 1 if prefix else 0
    unit: int = base**exponent
    return round(float(number) * unit)


def size_text(size_bytes: int) -> str:
    """Format a size in bytes with a binary unit, such as "1.5 MiB"."""
    for unit, name in ((2**30, "GiB"), (2**20, "MiB"), (2**10, "KiB")):
        if size_bytes >= unit:
            return f"{round(size_bytes / unit, 1):g} {name}"
    return f"{size_bytes} bytes"
