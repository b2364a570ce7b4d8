"""Job options for type checkers; written by `make api` from `options.py`."""

from datetime import datetime
from typing import TypedDict

from coord.aliases import Duration
from coord.workers.jobs.calls.options import Unique
from coord.workers.jobs.calls.order import Order
from coord.workers.jobs.job import Backoff


class OptionChanges(TypedDict, total=False):
    """The fields of JobOptions and their aliases, all of them optional."""

    queue: str
    priority: int
    delay: Duration
    delay_ms: int
    at: datetime | None
    expires_after: Duration
    expires_after_ms: int
    max_attempts: int
    attempts_max: int
    backoff: Backoff
    retry_for: Duration
    retry_for_ms: int
    soft_limit: Duration
    soft_limit_ms: int
    hard_limit: Duration
    hard_limit_ms: int
    total_limit: Duration
    total_limit_ms: int
    result_ttl: Duration
    result_ttl_ms: int
    quota_wait: Duration
    quota_wait_ms: int
    unique: Unique | None
    order: Order | str | None
    limits: tuple[str, ...] | list[str] | str
    tags: tuple[str, ...] | list[str] | str
    group: str
    headers: dict[str, str]
    partition: str
    latest_wins: bool
