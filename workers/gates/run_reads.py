"""Finds the run of another schedule that belongs to a due time, in that schedule's history.

The history outlasts the pipelines, so a backfill of last month finds the runs of last month.
"""

from collections.abc import Sequence
from typing import TypeVar

import msgspec

from coord.client import ops
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.intervals import Fired, last_runs, read_fired
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.run_info import RunInfo, RunOutcome, due_text, local_time

T = TypeVar("T")
DAY_MS_MIN = 22 * 3_600_000  # a night is shorter when the clocks go forward


class _Stage(msgspec.Struct, frozen=True):
    state: str = "waiting"


class _Stages(msgspec.Struct, frozen=True):
    stages: dict[str, _Stage]


class RunHistory:
    """Reads the runs of a schedule for a run that waits for them."""

    def __init__(self, client: KeyStore, places: KeyLayout, own: RunInfo, schedule: str) -> None:
        self._schedule = schedule
        self._client = client
        self._places = places
        self._own = own

    async def of_same_day(self) -> Fired | None:
        """Return the run of the own day; if there are several, the one that covers the due time."""
        own = self._own

        def belongs(run: Fired) -> bool:
            if run.firing.due_unix_ms - _start(run) < DAY_MS_MIN:
                return _start(run) < own.due_unix_ms <= run.firing.due_unix_ms
            return local_time(run.firing.due_unix_ms, own.zone).date() == own.day

        return next(filter(belongs, reversed(await self._runs())), None)

    async def within(self, within_ms: int) -> Fired | None:
        """Return the run that the own one would have waited for, had all runs succeeded.

        That is the last one due before it, unless that was over too long ago; then it is the next.
        """
        own_unix_ms, runs = self._own.due_unix_ms, await self._runs()
        earlier = [run for run in runs if run.firing.due_unix_ms <= own_unix_ms]
        following = next((run for run in runs if run.firing.due_unix_ms > own_unix_ms), None)
        if following is not None:
            was_due = _start(following)
            has_run = bool(earlier) and earlier[-1].firing.due_unix_ms >= was_due
            if not has_run and was_due >= own_unix_ms - within_ms:
                return None  # the one that counts was skipped
        if earlier:
            last = earlier[-1]
            if last.firing.due_unix_ms >= own_unix_ms - within_ms:
                return last
            # An old due time that has ended late, as in a backfill, is no slow run of the last one.
            is_last = own_unix_ms - last.firing.due_unix_ms < last.firing.due_unix_ms - _start(last)
            if (
                is_last
                and not 0 < (await self.outcome(last)).ended_unix_ms < own_unix_ms - within_ms
            ):
                return last
        return following

    async def outcome(self, run: Fired) -> RunOutcome:
        """Return how a run has ended; its state is "running" if it has not."""
        kv = only(await self._client.get(self._places.run_outcome(self._schedule, run.number)))
        try:
            return msgspec.json.decode(kv.value, type=RunOutcome) if kv else RunOutcome("running")
        except UNREADABLE:
            return RunOutcome("unknown")

    async def stage_states(self, run: Fired) -> dict[str, str] | None:
        """Return the states of the stages of a run; None if it has no pipeline, or no longer."""
        prefixes = (self._places.live_pipelines, self._places.ended_pipelines)
        reply = await self._client.txn(
            success=[ops.get(at + run.job_id.encode()) for at in prefixes]
        )
        if (kv := next(filter(None, map(only, reply.replies)), None)) is None:
            return None
        try:
            found = msgspec.json.decode(kv.value, type=_Stages)
        except UNREADABLE:
            return None
        return {name: stage.state for name, stage in found.stages.items()}

    def title(self, run: Fired) -> str:
        """Return a run for people."""
        return f"its run of {due_text(local_time(run.firing.due_unix_ms, self._own.zone))}"

    async def _runs(self) -> Sequence[Fired]:
        """Return the last run of each due time whose interval is known, by due time."""
        runs = last_runs(await read_fired(self._client, self._places, self._schedule)).values()
        return [run for run in runs if run.firing.previous_unix_ms is not None]


def _start(run: Fired) -> int:
    return run.firing.previous_unix_ms or 0


async def read_schedule_as(
    client: KeyStore, places: KeyLayout, name: str, kind: type[T]
) -> T | None:
    """Return those fields of a schedule that `kind` has; None if it is missing or unreadable."""
    kv = only(await client.get(_spec_key(places, name)))
    return None if kv is None else _decoded(kv.value, kind)


def _spec_key(places: KeyLayout, name: str) -> bytes:
    return places.schedules + b"spec/" + name.encode()


def _decoded(value: bytes, kind: type[T]) -> T | None:
    try:
        if value[:1] == b"{":
            return msgspec.json.decode(value, type=kind)
        return msgspec.msgpack.decode(value, type=kind)
    except UNREADABLE:
        return None
