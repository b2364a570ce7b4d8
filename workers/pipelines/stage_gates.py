"""Reads and follows what the gates of stages wait for outside of their pipeline, for the steward.

A gate is read only once the stored run says that all stages before it have ended. What their jobs
have enqueued is thus there, and a queue cannot seem drained because they have not yet begun.
"""

from collections.abc import Callable
from functools import partial

from attrs import evolve

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.condition_reads import Observation
from coord.workers.gates.condition_watches import ConditionWatches, Trigger, triggers
from coord.workers.gates.conditions import (
    Leaf,
    LeafState,
    QueueSize,
    RunDone,
    leaves,
    sufficient_leaves,
)
from coord.workers.gates.partition_cache import PartitionCache
from coord.workers.jobs.keys import Places
from coord.workers.pipelines.gating.run_gates import (
    RunGates,
    needs_reading,
    stage_triggers,
)
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.plan import at_their_gates
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline, Stage


class StageGates:
    """The gates of the stages of all living pipelines; run `follow` as a task."""

    def __init__(self, client: KeyStore, places: Places, wake: Callable[[str], None]) -> None:
        """Prepare; `wake` is called with the id of each pipeline that may advance."""
        self._gates = RunGates(client, places, is_steward=True)
        self._places = places
        self._watches = ConditionWatches(client, wake)
        self.partitions = PartitionCache(client, places, wake)
        """The partitions that stages wait for; run its `follow` as a task too."""
        self._since: dict[str, dict[str, int]] = {}
        """By pipeline and stage, the revision since which the stage waits only for its gate."""

    async def follow(self) -> None:
        """Follow the keys that the gates depend on, until cancelled."""
        await self._watches.run()

    async def read(
        self, pipeline: str, spec: Pipeline, run: Run, revision: int, now_unix_ms: int
    ) -> dict[str, StageObservation]:
        """Return what the gates of a run wait for, by stage, and follow it from now on.

        Args:
            pipeline: the id of the pipeline.
            spec: its definition.
            run: its run as stored.
            revision: the revision that stored the run.
            now_unix_ms: the current time.
        """
        stages = [stage for stage in at_their_gates(spec, run) if needs_reading(stage, run)]
        if not stages:
            self.forget(pipeline)
            return {}
        wanted = [each for stage in stages for each in stage_triggers(self._places, stage, run)]
        self._watches.follow(pipeline, wanted)
        known = self._since.get(pipeline, {})
        since = self._since[pipeline] = {at.name: known.get(at.name, revision) for at in stages}
        self.partitions.keep_only(pipeline, since)
        tallies = partial(self.partitions.tally, pipeline)
        observed = await self._gates.read(run, stages, now_unix_ms, tallies)
        self._watches.follow(pipeline, self._narrowed(wanted, stages, observed[stages[0].name]))
        for stage in stages:
            found = observed[stage.name]
            # Workers empty a queue while it fills, so a size may have been there only for a moment.
            peaks: dict[Leaf, LeafState] = {
                leaf: LeafState(leaf.at_least, leaf.at_least, by="for a moment")
                for leaf in sufficient_leaves(stage.gate)
                if isinstance(leaf, QueueSize) and leaf not in found.counted | found.partitioned
                if not found.states[leaf].holds
                if self._watches.was_reached(triggers(self._places, leaf)[0], since[stage.name])
            }
            if peaks:
                observed[stage.name] = evolve(found, states={**found.states, **peaks})
        return observed

    def _narrowed(
        self, wanted: list[Trigger], stages: list[Stage], found: Observation
    ) -> list[Trigger]:
        """Follow only the outcome that each wait for a schedule needs; many days may be waiting."""
        awaited = {
            leaf for stage in stages for leaf in leaves(stage.gate) if isinstance(leaf, RunDone)
        }
        narrow = {
            leaf: Trigger(
                (self._places.run_outcomes(leaf.schedule),), key=found.blocking.get(leaf, b"")
            )
            for leaf in awaited
        }
        broad = {Trigger(each.prefixes) for each in narrow.values()}
        ordered = sorted(narrow.values(), key=lambda each: (each.prefixes, each.key))
        return [*(each for each in wanted if each not in broad), *ordered]

    def forget(self, pipeline: str) -> None:
        """Stop following the gates of a pipeline."""
        if self._since.pop(pipeline, None) is not None:
            self._watches.follow(pipeline, ())
            self.partitions.keep_only(pipeline, ())
