"""Reads and follows what the gates of stages wait for outside of their pipeline, for the steward.

A gate is read only once the stored run shows that all stages before it have ended. Any jobs that
those stages enqueued are then visible, so a queue cannot seem drained just because it has not been
filled yet.

- If a `QueueSize` condition alone can open the stage, it only has to be true for one store
  revision. A job therefore counts even if an idle worker claims it immediately. A new steward
  checks the store's history for such revisions.
- The parts of an `AllOf` must be true together when the steward reads them.
- A pipeline cannot wait for its own name.
"""

from collections.abc import Callable
from functools import partial

from attrs import astuple, evolve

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
from coord.workers.pipelines.overlap_lock import may_give_up_lock
from coord.workers.pipelines.plan import find_stages_at_gates
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline, Stage


class StageGates:
    """Reads and watches the stage gates of all live pipelines. Run `follow` as a task."""

    def __init__(self, client: KeyStore, places: Places, wake: Callable[[str], None]) -> None:
        """Take a `wake` callback, which gets the ID of each pipeline that may advance."""
        self._gates = RunGates(client, places, is_steward=True)
        self._places = places
        self._watches = ConditionWatches(client, wake)
        self.partitions = PartitionCache(client, places, wake)
        """The partitions that stages wait for; run its `follow` as a task too."""
        self._wait_revisions: dict[str, dict[str, int]] = {}
        """By pipeline and stage, the revision since which the stage waits only for its gate."""

    async def follow(self) -> None:
        """Follow the keys that the gates depend on, until cancelled."""
        await self._watches.run()

    async def read(
        self, pipeline: str, spec: Pipeline, run: Run, revision: int, now_unix_ms: int
    ) -> dict[str, StageObservation]:
        """Read the gates at which a run's stages are waiting, and start watching their keys.

        Args:
            pipeline: the id of the pipeline.
            spec: its definition.
            run: its run as stored.
            revision: the revision that stored the run.
            now_unix_ms: the current time.
        """
        stages = [stage for stage in find_stages_at_gates(spec, run) if needs_reading(stage, run)]
        if not stages:
            self.forget(pipeline)
            return {}
        all_triggers = [*stage_triggers(self._places, stage, run) for stage in stages]
        # Register before reading, so that a change during the read wakes the pipeline again.
        self._watches.follow(pipeline, all_triggers)
        known_revisions = self._wait_revisions.get(pipeline, {})
        wait_revisions = self._wait_revisions[pipeline] = {
            stage.name: known_revisions.get(stage.name, revision) for stage in stages
        }
        self.partitions.keep_only(pipeline, wait_revisions)
        tallies = partial(self.partitions.tally, pipeline)
        observations = await self._gates.read(run, stages, now_unix_ms, tallies)
        self._watches.follow(
            pipeline, self._narrow_triggers(all_triggers, run, stages, observations[stages[0].name])
        )
        for stage in stages:
            observation = observations[stage.name]
            # Workers empty a queue while it fills, so it may have reached the size only between two
            # reads. The watch sees every revision and remembers such a peak.
            peaks: dict[Leaf, LeafState] = {
                leaf: LeafState(leaf.at_least, leaf.at_least, by="for a moment")
                for leaf in sufficient_leaves(stage.gate)
                if isinstance(leaf, QueueSize)
                and leaf not in observation.counted | observation.partitioned
                if not observation.states[leaf].holds
                if self._watches.was_reached(
                    triggers(self._places, leaf)[0], wait_revisions[stage.name]
                )
            }
            if peaks:
                observations[stage.name] = evolve(
                    observation, states={**observation.states, **peaks}
                )
        return observations

    def _narrow_triggers(
        self, all_triggers: list[Trigger], run: Run, stages: list[Stage], observation: Observation
    ) -> list[Trigger]:
        """Narrow the triggers on upstream runs to those that concern the run that blocks each leaf.

        Many runs may be waiting, in a backfill or behind a failing schedule. Each start and end of
        an upstream run would otherwise wake them all. A run that may give up its overlap lock sees
        every end, because that decision also depends on later upstream runs.
        """
        run_leaves = {
            leaf for stage in stages for leaf in leaves(stage.gate) if isinstance(leaf, RunDone)
        }
        narrow_triggers = set()
        for leaf in run_leaves:
            key = observation.blocking.get(leaf, b"")
            outcome_key = b"" if may_give_up_lock(run) else key
            narrow_triggers |= {
                Trigger((self._places.run_outcomes(leaf.schedule),), key=outcome_key),
                Trigger((self._places.fired_runs(leaf.schedule),), is_for_requested_runs=bool(key)),
            }
        broad_triggers = {Trigger(trigger.prefixes) for trigger in narrow_triggers}
        return [
            *(trigger for trigger in all_triggers if trigger not in broad_triggers),
            *sorted(narrow_triggers, key=astuple),
        ]

    def forget(self, pipeline: str) -> None:
        """Stop following the gates of a pipeline."""
        if self._wait_revisions.pop(pipeline, None) is not None:
            self._watches.follow(pipeline, ())
            self.partitions.keep_only(pipeline, ())
