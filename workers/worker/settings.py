"""Settings of a worker and of its child processes, and the processors that it may use."""

import math
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from attrs import field, frozen
from attrs.validators import and_, ge, le, matches_re

from coord.aliases import ALIAS, Duration, aliased, seconds
from coord.workers.child_protocol import LOG_BYTES_MAX, LOG_HEAD_BYTES
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL, OLDEST_LEVEL, RELEASES
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.queue_patterns import check_queue_or_pattern, is_pattern, is_served

_OWN_GROUPS = Path("/proc/self/cgroup")
_GROUPS = Path("/sys/fs/cgroup")


def usable_processors(own_groups: Path = _OWN_GROUPS, groups: Path = _GROUPS) -> int:
    """Return the number of usable processors, from CPU affinity and cgroup limits; at least 1.

    Args:
        own_groups: the file that lists the cgroups of this process; see cgroups(7).
        groups: the folder where cgroups are mounted.
    """
    cpu_count = os.process_cpu_count() or 1
    cpu_limits = (
        cpu_limit
        for folder in _iter_cgroup_folders(own_groups, groups)
        if (cpu_limit := _read_cpu_limit(folder))
    )
    return max(1, math.ceil(min(cpu_count, *cpu_limits, cpu_count)))


def _iter_cgroup_folders(own_groups: Path, groups: Path) -> Iterator[Path]:
    """Yield the folders of every cgroup that can limit this process, up to the root."""
    try:
        lines = own_groups.read_text().splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, path = line.split(":", 2)
        if controllers and "cpu" not in controllers.split(","):
            continue
        mounted = groups / "cpu" if controllers else groups
        inner = Path(path.lstrip("/"))
        for folder in (inner, *inner.parents):
            yield mounted / folder


def _read_cpu_limit(folder: Path) -> float | None:
    """Return the CPU limit of a cgroup in processors; None if it has none."""
    try:
        if (folder / "cpu.max").exists():
            quota, period = (folder / "cpu.max").read_text().split()
        else:
            quota = (folder / "cpu.cfs_quota_us").read_text()
            period = (folder / "cpu.cfs_period_us").read_text()
        return int(quota) / int(period) if int(quota) > 0 else None
    except OSError, ValueError:  # no such file, or the limit is "max"
        return None


APP_PATTERN = r"[\w.]+(:\w+)?"
SLOTS_MAX = 100_000
PROCESSES_MAX = 1024
JOB_LOG_BYTES_MAX = 256 * 1024  # an outcome has two such logs, and is one value
JOB_LOG_HEAD_BYTES_MAX = 32 * 1024 * 1024  # readers hold a whole log in memory
GRACE_S = 20.0  # Kubernetes and most hosting platforms kill after 30 s
CLEANUP_S = 2.0
QUEUES_MAX = 1000
PLACES_OF_APP = Places()
"""A placeholder for the places of the application, which a child reports after importing it."""
_TAG = re.compile(r"[^\s,]+")


def _validate_processes(instance: object, attribute: object, value: int | str) -> None:
    if value != "auto" and (isinstance(value, str) or not 0 <= value <= PROCESSES_MAX):
        raise ValueError(f"'processes' must be 0 to {PROCESSES_MAX}, or 'auto': {value!r}")


if TYPE_CHECKING:

    @frozen(kw_only=True)
    class _PoolSettingsAliases:
        cancel_grace: Duration = ALIAS
        leftover_wait: Duration = ALIAS
else:
    _PoolSettingsAliases = object


@aliased
@frozen
class PoolSettings(_PoolSettingsAliases):
    """Settings of a worker's child processes.

    Attributes:
        app: where the job functions are: "package.module:attribute", or a module with one App.
        slots: number of jobs at a time, 1 to 100,000.
        jobs_per_child_max: a child is replaced after this many jobs; 0 for never.
        child_memory_bytes_max: a child that uses more memory than this after a job is replaced; 0
            for never.
        child_memory_bytes_hard: limit for the address space of a child; 0 for none.
        cancel_grace: how long a job may continue after it was asked to end, and how long the work
            that an attempt has started may continue after that attempt has failed.
        include: more modules with jobs, besides those that the application includes.
        logs_json: whether the output of jobs goes to the worker's log as lines of JSON.
        preload: whether children are forked from a process that has imported the application. If
            that is not safe, or this is not Linux, a warning says so and each child imports it.
        processes: how many of the slots have a process for functions that run in a child, up to
            1,024. With "auto", there is one at first. More start while jobs wait for them, up to
            one per slot, or one per CPU above 1,024 slots, and end after five idle minutes. 0 means
            "auto" if the application has async or thread jobs, and otherwise that maximum.
        child_memory_bytes_kill: a child is killed if it and its programs use more resident memory
            than this while a job runs. The attempt then fails; 0 for never.
        job_log_bytes: how much of the end of an attempt's output is kept, 1 KiB to 256 KiB.
        overlap_hooks: in a reload, enter the new `around_process` hooks before
            the old child exits. The hooks must not need a fixed port, lock or device.
        skips_hooks: do not enter `around_process` hooks, because the children will run no jobs.
        leftover_wait: how long a failed attempt waits for the work that it has started, while
            other jobs run in the shared child. After that, the work can overlap the retry.
        job_log_head_bytes: how much of the beginning of a longer output is also kept, up to 32 MiB;
            0 to keep only the end.
    """

    app: str = field(validator=matches_re(APP_PATTERN))
    slots: int = field(default=1, validator=ge(1))
    jobs_per_child_max: int = field(default=0, validator=ge(0))
    child_memory_bytes_max: int = field(default=0, validator=ge(0))
    child_memory_bytes_hard: int = field(default=0, validator=ge(0))
    cancel_grace_ms: int = field(default=5_000, validator=ge(0))
    include: tuple[str, ...] = ()
    logs_json: bool = False
    preload: bool = False
    processes: int | Literal["auto"] = field(default=0, validator=_validate_processes)
    child_memory_bytes_kill: int = field(default=0, validator=ge(0))
    job_log_bytes: int = field(
        default=LOG_BYTES_MAX, validator=and_(ge(1024), le(JOB_LOG_BYTES_MAX))
    )
    overlap_hooks: bool = False
    leftover_wait_ms: int = field(default=600_000, validator=ge(0))
    skips_hooks: bool = field(default=False, kw_only=True)
    job_log_head_bytes: int = field(
        default=LOG_HEAD_BYTES, validator=and_(ge(0), le(JOB_LOG_HEAD_BYTES_MAX))
    )

    @property
    def process_count(self) -> int:
        """The most children that run one job at a time, if any function needs them."""
        default = self.slots if self.slots <= PROCESSES_MAX else usable_processors()
        chosen = 0 if self.processes == "auto" else self.processes
        return min(self.slots, chosen or default)


def _validate_queues(instance: object, attribute: object, value: tuple[str, ...]) -> None:
    """Raise unless the queues are valid, distinct, and neither too few nor too many."""
    for queue in value:
        check_queue_or_pattern(queue)
    count_min = 0 if getattr(instance, "only_steward", False) else 1
    if not count_min <= len(set(value)) == len(value) <= QUEUES_MAX:
        raise ValueError(f"a worker needs 1 to {QUEUES_MAX} queues or patterns, each named once")


def _validate_excluded_queues(
    instance: WorkerSettings, attribute: object, value: tuple[str, ...]
) -> None:
    """Raise unless each excluded queue matches a served pattern and is not itself listed."""
    if conflicts := sorted({*instance.queues} & {*value}):
        raise ValueError(f"{conflicts[0]!r} is both served and excluded")
    _validate_queues(instance, attribute, (*instance.queues, *value))
    pattern_prefixes = tuple(queue[:-1] for queue in instance.queues if is_pattern(queue))
    for queue in value:
        if not queue.startswith(pattern_prefixes):
            raise ValueError(f"{queue!r} is excluded, but matches no queue pattern, such as '*'")


def _validate_format_level(instance: object, attribute: object, level: int) -> None:
    if not OLDEST_LEVEL <= level <= NEWEST_LEVEL:
        raise ValueError(
            f"this version cannot write format level {level}: remove --format-level and"
            f" COORD_WORKER_FORMAT_LEVEL, or use {OLDEST_LEVEL} to be able to go back to coord"
            f" {RELEASES[OLDEST_LEVEL]}. The data of all levels up to {NEWEST_LEVEL} is still read"
        )


def _validate_queue_slots(
    instance: WorkerSettings, attribute: object, value: Mapping[str, int]
) -> None:
    """Raise unless each queue with its own slots is served and has at least one slot."""
    for queue, slots in value.items():
        if not instance.serves(check_name("queue", queue)):
            raise ValueError(
                f"slots are set for the queue {queue!r}, which this worker does not serve"
            )
        if type(slots) is not int or slots < 1:
            raise ValueError(f"the queue {queue!r} needs at least one slot, not {slots!r}")


def _idle_seconds(value: Duration) -> float:
    return seconds("max_idle", value)


def _validate_name(instance: object, attribute: object, value: str) -> None:
    check_name("worker", value)


if TYPE_CHECKING:

    @frozen(kw_only=True)
    class _WorkerSettingsAliases:
        ttl: Duration = ALIAS
        grace: Duration = ALIAS
        hand_back: Duration = ALIAS
        cleanup: Duration = ALIAS
else:
    _WorkerSettingsAliases = object


@aliased
@frozen
class WorkerSettings(_WorkerSettingsAliases):
    """Settings of a worker.

    Attributes:
        name: its name, unique among live workers.
        crew: settings of its child processes.
        queues: the queues it claims jobs from: up to 1,000 names or patterns such as "mail.*" and
            "*", which also cover queues that appear later. A queue has the place of its name, or
            else of the longest pattern that it matches.
        fair: claim from all queues evenly; if not, from the first one that has jobs, and evenly
            from those of one pattern.
        ttl: time to live of its session: after this long without a renewal, its jobs go to other
            workers; at least 100 ms.
        grace: how long running jobs may continue when the worker is told to stop. It waits
            without limit for jobs that cannot run again.
        tags: labels shown in lists of workers.
        places: the keys of its space. Default: the space of the application.
        steward: whether it may become the steward.
        hand_back: how long it tries to return jobs when it ends; after that, they return when its
            lease expires.
        cleanup: how long jobs may clean up after the grace time, and after them the hooks of
            their processes; then they are killed.
        only_steward: it needs no queue, and also wakes durable functions without knowing any.
        queue_slots: how many slots a queue may use, by its name. A batch uses one.
        format_level: the highest format level that it announces. A lower one keeps its space
            readable for the release of that level.
        excluded_queues: names or patterns of queues that it does not serve, even if they match a
            pattern of `queues`. The longest match in either list wins.
        max_jobs: it exits after this many attempts; 0 for never.
        max_idle: it exits once it has had no job for this long; 0 for never.
    """

    name: str = field(validator=_validate_name)
    crew: PoolSettings
    queues: tuple[str, ...] = field(default=("default",), validator=_validate_queues)
    fair: bool = False
    ttl_ms: int = field(default=10_000, validator=ge(100))
    grace_s: float = field(default=GRACE_S, validator=ge(0))
    tags: tuple[str, ...] = ()
    places: Places = PLACES_OF_APP
    steward: bool = True
    hand_back_s: float = field(default=2.0, validator=and_(ge(0), le(60)))
    cleanup_s: float = field(default=CLEANUP_S, validator=ge(0))
    only_steward: bool = False
    queue_slots: Mapping[str, int] = field(
        factory=dict, validator=_validate_queue_slots, hash=False
    )
    format_level: int = field(default=NEWEST_LEVEL, validator=_validate_format_level)
    excluded_queues: tuple[str, ...] = field(default=(), validator=_validate_excluded_queues)
    max_jobs: int = field(default=0, validator=ge(0))
    max_idle: float = field(default=0.0, converter=_idle_seconds, validator=ge(0))

    def serves(self, queue: str) -> bool:
        """Tell whether the worker takes the jobs of a queue."""
        return is_served(self.queues, self.excluded_queues, queue)
