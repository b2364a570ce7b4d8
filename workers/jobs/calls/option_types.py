"""Job options for type checkers; written by `make api` from `options.py`."""

from datetime import datetime
from typing import TypedDict

from coord.aliases import Duration
from coord.workers.jobs.calls.options import Unique
from coord.workers.jobs.calls.order import Order
from coord.workers.jobs.job import Backoff


class OptionChanges(TypedDict, total=False):
    """The options of a job, all of them optional; see JobOptions."""

    queue: str
    priority: int
    delay: Duration
    at: datetime | None
    expires_after: Duration
    max_attempts: int
    backoff: Backoff
    retry_for: Duration
    soft_limit: Duration
    hard_limit: Duration
    total_limit: Duration
    result_ttl: Duration
    quota_wait: Duration
    unique: Unique | None
    order: Order | str | None
    limits: tuple[str, ...] | list[str] | str
    tags: tuple[str, ...] | list[str] | str
    group: str
    headers: dict[str, str]
    partition: str
    latest_wins: bool
