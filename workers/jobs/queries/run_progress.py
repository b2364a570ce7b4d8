"""Counts the jobs that a schedule's run has spawned; see `lifecycle.run_jobs`."""

from collections.abc import Sequence
from datetime import timedelta
from typing import get_args

import msgspec
from attrs import frozen

from coord.client import ops
from coord.durations import span_text
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.run_jobs import (
    Added,
    EntryKind,
    Pace,
    SpawnedKeys,
    decode_fan_out,
)
from coord.workers.jobs.queries.lookup import range_replies


@frozen
class RunProgress:
    """The jobs that a run has added with `ctx.spawn`, and those that these have added.

    Attributes:
        total: their number, which is the sum of the next five.
        waiting: those that wait or run.
        done: those that have succeeded, or were duplicates by their unique key.
        failed: those that are dead, have expired, or were cancelled while they ran.
        stopped: those that a stop of the run holds back. `continue_run` starts them.
        cancelled: those that were cancelled individually.
        retrying: how many of the waiting jobs have failed before.
        error: the last error of a retrying job, or else of a dead one; "" if there is none.
        left_ms: see `time_left`.
    """

    total: int
    waiting: int
    done: int
    failed: int
    stopped: int
    cancelled: int
    retrying: int
    error: str
    left_ms: int | None

    @property
    def time_left(self) -> timedelta | None:
        """How long the waiting jobs take at the pace so far; None if that is unknown."""
        return None if self.left_ms is None else timedelta(milliseconds=self.left_ms)

    def __str__(self) -> str:
        counts = {
            "waiting": self.waiting,
            "of them retrying": self.retrying,
            "failed": self.failed,
            "stopped": self.stopped,
            "cancelled": self.cancelled,
        }
        parts = [f"{self.done:,} of {self.total:,} done"]
        parts += [f"{count:,} {word}" for word, count in counts.items() if count]
        if self.left_ms is not None:
            parts.append(f"about {span_text(self.left_ms + -self.left_ms % 1_000)} left")
        return ", ".join(parts)


async def read_progress(job_space: JobSpace, runs: Sequence[str]) -> list[RunProgress | None]:
    """Return the progress for each `run_key`; None for a run that has spawned nothing."""
    keys = SpawnedKeys(job_space.places)
    probes = [ops.get(keys.added(run), prefix=True, limit=1, keys_only=True) for run in runs]
    replies = await read_each(job_space.client, probes)
    spawning_runs = [run for run, reply in zip(runs, replies, strict=True) if reply.kvs]
    progresses = await with_each(spawning_runs, lambda run: _read_one(job_space, run))
    return [*map(dict(zip(spawning_runs, progresses, strict=True)).get, runs)]


async def _read_one(job_space: JobSpace, run: str) -> RunProgress:
    """Read all counts of a run at one revision."""
    keys = SpawnedKeys(job_space.places)
    kinds = get_args(EntryKind)
    reads = [
        ops.get(keys.added(run), prefix=True),
        ops.get(keys.fan_outs(run), prefix=True),
        ops.get(keys.pace(run)),
        ops.get(keys.stop(run)),
        ops.get(keys.resume(run, "stopped")),
        ops.get(keys.entries(run, "retrying"), prefix=True, limit=1),
        ops.get(keys.entries(run, "dead"), prefix=True, limit=1),
        *(ops.get(keys.entries(run, kind), prefix=True, count_only=True) for kind in kinds),
    ]
    added, fan_outs, pace_reply, stop, continuation, retrying, dead, *count_replies = range_replies(
        await job_space.client.txn(success=reads)
    )
    counts = {kind: reply.count for kind, reply in zip(kinds, count_replies, strict=True)}
    additions = [msgspec.json.decode(kv.value, type=Added) for kv in added.kvs]
    total = sum(addition.jobs for addition in additions)
    in_pages = sum(decode_fan_out(kv.value).waiting for kv in fan_outs.kvs)
    unsent = counts["open"] + counts["stopped"] + in_pages
    stopped = 0 if continuation.kvs else counts["stopped"] + (in_pages if stop.kvs else 0)
    waiting = unsent - stopped
    failed = counts["dead"] + counts["failed"]
    now_unix_ms = job_space.timer.now_unix_ms()
    if pace_kv := only(pace_reply):
        pace = msgspec.json.decode(pace_kv.value, type=Pace)
    else:
        pace = Pace(total, min((addition.unix_ms for addition in additions), default=now_unix_ms))
    ended = pace.waiting - waiting
    has_estimate = waiting > 0 and ended > 0 and now_unix_ms > pace.unix_ms and not stop.kvs
    error = only(retrying) or only(dead)
    return RunProgress(
        total=total,
        waiting=waiting,
        done=total - unsent - failed - counts["cancelled"],
        failed=failed,
        stopped=stopped,
        cancelled=counts["cancelled"],
        retrying=counts["retrying"],
        error=error.value.decode(errors="replace") if error else "",
        left_ms=(now_unix_ms - pace.unix_ms) * waiting // ended if has_estimate else None,
    )
