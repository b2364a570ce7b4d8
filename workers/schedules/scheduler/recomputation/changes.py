"""Watches the input of one schedule, and finds the runs that the changes may affect.

This only saves work: a run that it selects is not necessarily outdated.
"""

from collections.abc import Callable
from functools import partial

from attrs import define, field

from coord.client.concurrency.tasks import first_of
from coord.protocol.model import Event, EventKind
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.workers.gates.conditions import RunDone
from coord.workers.gates.partitions import Window, partition_leaves
from coord.workers.gates.upstream_times import DAY_MS_MAX
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.dependents import upstream_schedules
from coord.workers.pipelines.gating.passed_runs import SUCCEEDED, passed_runs_prefix
from coord.workers.pipelines.gating.run_gates import signal_prefixes
from coord.workers.pipelines.spec import Pipeline
from coord.workers.timetable.intervals import decode_fired


def may_depend_on(run: RunInfo, upstream: RunInfo) -> bool:
    """Tell whether a `RunDone` of a run could match a given upstream run."""
    if run.schedule == upstream.schedule:
        return run.previous_unix_ms == upstream.due_unix_ms
    if run.covered and upstream.covered:
        return run.covered.overlaps(upstream.covered)
    return run.covered is not None or upstream.due_unix_ms <= run.due_unix_ms + DAY_MS_MAX


@define
class Changes:
    """What has happened since a schedule was last checked.

    Attributes:
        is_unknown: whether any run may be affected, as when the watches have just started.
        prefixes: the keys of changed partitions and signals, up to their date or time.
        ended: the schedule and number of each own or upstream run that has ended.
    """

    is_unknown: bool = False
    prefixes: set[bytes] = field(factory=set)
    ended: set[tuple[str, int]] = field(factory=set)

    def __bool__(self) -> bool:
        return bool(self.is_unknown or self.prefixes or self.ended)

    async def read_ended_runs(self, job_space: JobSpace) -> list[RunInfo]:
        """Return the scheduled times and periods of the runs in `ended`."""
        runs = []
        for name, number in sorted(self.ended):
            record = only(
                await job_space.client.get(job_space.places.fired_run(name, number), prefix=True)
            )
            if record and (fired := decode_fired(job_space.places.fired_runs(name), record)):
                due = fired.firing.due_unix_ms
                runs.append(RunInfo(due, due, schedule=name, covered=fired.firing.covered))
        return runs


class InputWatch:
    """Collects the `Changes` of one schedule; run `follow` as a task."""

    def __init__(
        self, job_space: JobSpace, name: str, pipeline: Pipeline, wake: Callable[[], None]
    ) -> None:
        self._job_space = job_space
        self._name = name
        self._pipeline = pipeline
        self._wake = wake
        self._changes = Changes()
        self._partitions = dict.fromkeys(
            (PartitionKeys.of(job_space.places, leaf.queue), stage.partition_days_ago)
            for stage in pipeline.stages
            for leaf in partition_leaves(stage.gate)
        )
        self._awaited_stage_ends = {
            job_space.places.run_stages(leaf.schedule)
            for leaf in pipeline.store_leaves
            if isinstance(leaf, RunDone) and leaf.stage
        }

    def take(self) -> Changes:
        """Return the changes collected since the last call, and reset them."""
        changes = self._changes
        self._changes = Changes()
        return changes

    def touches(self, changes: Changes, run: RunInfo) -> bool:
        """Tell whether a partition or signal of a run is among some changes."""
        if not changes.prefixes:
            return False
        return not changes.prefixes.isdisjoint(signal_prefixes(self._job_space.places, run)) or any(
            low <= prefix < high
            for keys, days_ago in self._partitions
            for low, high in Window.of(run, days_ago).ranges(keys)
            for prefix in changes.prefixes
        )

    async def follow(self) -> None:
        """Collect changes until cancelled."""
        places = self._job_space.places
        dated_prefixes = [*(keys.dates, keys.times) for keys, _ in self._partitions]
        dated_prefixes.append(places.day_signals(self._name))
        handlers: dict[bytes, Callable[[Event], None]] = {
            prefix: partial(self._record_changed_date, prefix) for prefix in dated_prefixes
        }
        for name in sorted({self._name, *upstream_schedules(self._pipeline)}):
            handlers[places.run_outcomes(name)] = partial(self._record_ended_run, name)
        handlers[passed_runs_prefix(places, self._name)] = self._record_passed_run
        while True:
            revision = (await self._job_space.client.get(places.run_outcomes(self._name))).revision
            # Request a full check after reading the revision. The check covers earlier changes and
            # the watches cover later ones, so none is lost.
            self._changes.is_unknown = True
            self._wake()
            await first_of(
                *(self._watch(prefix, revision, handle) for prefix, handle in handlers.items())
            )

    async def _watch(self, prefix: bytes, revision: int, handle: Callable[[Event], None]) -> None:
        """Handle the events after a revision, and return if some were lost to a compaction."""
        client = self._job_space.client
        with UntilCompacted():
            async with client.watch(prefix, prefix=True, start_revision=revision + 1) as watch:
                while True:
                    for event in (await next_batch(watch)).events:
                        handle(event)
                    if self._changes:
                        self._wake()

    def _record_changed_date(self, prefix: bytes, event: Event) -> None:
        date_or_time = event.kv.key.removeprefix(prefix).partition(b"/")[0]
        self._changes.prefixes.add(prefix + date_or_time + b"/")

    def _record_passed_run(self, event: Event) -> None:
        self._changes.is_unknown |= event.kv.value == SUCCEEDED

    def _record_ended_run(self, schedule: str, event: Event) -> None:
        key = event.kv.key
        number = key.removeprefix(self._job_space.places.run_outcomes(schedule))
        if key == self._job_space.places.run_stages(schedule):  # it does not say which run
            self._changes.is_unknown |= key in self._awaited_stage_ends
        elif event.kind is EventKind.PUT and b"/" not in number:
            self._changes.ended.add((schedule, int(number, 16)))
