"""Schedule settings for type checkers; written by `make api` from `settings.py`."""

from collections.abc import Mapping, Sequence
from datetime import date, datetime, time
from typing import Literal, TypedDict

from coord.aliases import Duration
from coord.workers.jobs.calls.order import Order
from coord.workers.jobs.job import Backoff
from coord.workers.schedules.schedule import CatchUp, Overlap
from coord.workers.timetable.calendar import Calendar


class ScheduleSettings(TypedDict, total=False):
    """All settings of a schedule except for when it is due and what it starts."""

    anchor: datetime | str
    first_day: date | str | None
    last_day: date | str | None
    exclude: Sequence[date | str] | date
    holidays: str
    working_days: bool
    queue: str
    priority: int
    expires_after: Duration
    expires_after_ms: int
    max_attempts: int
    attempts_max: int
    backoff: Backoff
    soft_limit: Duration
    soft_limit_ms: int
    hard_limit: Duration
    hard_limit_ms: int
    total_limit: Duration
    total_limit_ms: int
    result_ttl: Duration
    result_ttl_ms: int
    limits: Sequence[str]
    tags: Sequence[str]
    headers: Mapping[str, str]
    group: str
    order: Order | str | None
    overlap: Overlap | Literal["skip", "queue", "cancel_old", "allow", "queue_all", "merge"]
    catch_up: CatchUp | Literal["all", "latest"]
    catch_up_window: Duration
    catch_up_ms: int
    jitter: Duration
    jitter_ms: int
    paused: bool
    hard_cancel: bool
    params: Mapping[str, object]
    start_by: Duration | time | str
    finish_by: Duration | time | str
    keep_runs: int
    title: str
    description: str
    forget_after: Duration
    forget_after_ms: int
    covers: str
    recompute: Duration | str
    recompute_ms: int
    covers_interval: bool
    calendar: Calendar | Mapping[str, object] | None
    note: str
    expires_ms: int
