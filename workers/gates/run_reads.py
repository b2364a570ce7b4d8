"""Finds the run of another schedule that belongs to a due time, in that schedule's history.

The history outlasts the pipelines, so a backfill of last month finds the runs of last month.
"""

from collections.abc import Sequence

import msgspec
from attrs import frozen

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.run_info import RunInfo, RunOutcome, due_text, local_time

DAY_MS_MIN = 22 * 3_600_000  # a night is shorter when the clocks go forward


class _Firing(msgspec.Struct, frozen=True):
    due_unix_ms: int
    previous_unix_ms: int | None = None  # a run for "now" has none, and belongs to no due time


class _Stage(msgspec.Struct, frozen=True):
    state: str = "waiting"


class _Stages(msgspec.Struct, frozen=True):
    stages: dict[str, _Stage]


@frozen
class OtherRun:
    """The last run of one due time; `id` is that of its job or pipeline."""

    schedule: str
    number: int
    id: str
    previous_unix_ms: int
    due_unix_ms: int


class RunHistory:
    """Reads the runs of schedules for a run that waits for them."""

    def __init__(self, client: KeyStore, places: KeyLayout, own: RunInfo) -> None:
        self._client = client
        self._places = places
        self._own = own

    async def of_same_day(self, schedule: str) -> OtherRun | None:
        """Return the run of the own day; if there are several, the one that covers the due time."""
        own = self._own

        def belongs(run: OtherRun) -> bool:
            if run.due_unix_ms - run.previous_unix_ms < DAY_MS_MIN:
                return run.previous_unix_ms < own.due_unix_ms <= run.due_unix_ms
            return local_time(run.due_unix_ms, own.zone).date() == own.day

        return next(filter(belongs, reversed(await self._runs(schedule))), None)

    async def within(self, schedule: str, within_ms: int) -> OtherRun | None:
        """Return the run that the own one would have waited for, had all runs succeeded.

        That is the last one due before it, unless that was over too long ago; then it is the next.
        """
        own_unix_ms, runs = self._own.due_unix_ms, await self._runs(schedule)
        earlier = [run for run in runs if run.due_unix_ms <= own_unix_ms]
        following = next((run for run in runs if run.due_unix_ms > own_unix_ms), None)
        if following is not None:
            was_due = following.previous_unix_ms
            has_run = bool(earlier) and earlier[-1].due_unix_ms >= was_due
            if not has_run and was_due >= own_unix_ms - within_ms:
                return None  # the one that counts was skipped
        if earlier:
            last = earlier[-1]
            if last.due_unix_ms >= own_unix_ms - within_ms:
                return last
            # An old due time that has ended late, as in a backfill, is no slow run of the last one.
            is_last = own_unix_ms - last.due_unix_ms < last.due_unix_ms - last.previous_unix_ms
            if (
                is_last
                and not 0 < (await self.outcome(last)).ended_unix_ms < own_unix_ms - within_ms
            ):
                return last
        return following

    async def outcome(self, run: OtherRun) -> RunOutcome:
        """Return how a run has ended; its state is "running" if it has not."""
        kv = only(await self._client.get(self._places.run_outcome(run.schedule, run.number)))
        try:
            return msgspec.json.decode(kv.value, type=RunOutcome) if kv else RunOutcome("running")
        except UNREADABLE:
            return RunOutcome("unknown")

    async def stage_states(self, run: OtherRun) -> dict[str, str] | None:
        """Return the states of the stages of a run; None if it has no pipeline, or no longer."""
        prefixes = (self._places.live_pipelines, self._places.ended_pipelines)
        reply = await self._client.txn(success=[ops.get(at + run.id.encode()) for at in prefixes])
        if (kv := next(filter(None, map(only, reply.replies)), None)) is None:
            return None
        try:
            found = msgspec.json.decode(kv.value, type=_Stages)
        except UNREADABLE:
            return None
        return {name: stage.state for name, stage in found.stages.items()}

    def title(self, run: OtherRun) -> str:
        """Return a run for people."""
        return f"its run of {due_text(local_time(run.due_unix_ms, self._own.zone))}"

    async def _runs(self, schedule: str) -> Sequence[OtherRun]:
        """Return the last run of each due time, by due time."""
        prefix, runs = self._places.firings(schedule), dict[int, OtherRun]()
        kvs, _ = await read_all(self._client, prefix, prefix=True)
        for key in sorted(kvs):
            number, _, started = key.removeprefix(prefix).decode(errors="replace").partition("/")
            try:
                firing = msgspec.json.decode(kvs[key].value, type=_Firing)
            except UNREADABLE:
                continue
            if (previous := firing.previous_unix_ms) is not None:
                due = firing.due_unix_ms
                runs[due] = OtherRun(schedule, int(number, 16), started, previous, due)
        return [runs[due] for due in sorted(runs)]
