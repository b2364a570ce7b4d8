"""Reads what the gates of some stages wait for outside of their pipeline, to decide or explain.

A run's queue conditions see the partitions of its own window; see `gates.partitions`. Signals may
have been sent for its day. Once a stage has opened for a scheduled time, its input counts as
accepted, and later runs for that time do not wait for it again.

If a release adds signals to a gate, a rerun of an earlier day does not wait for them, provided that
the stage has opened before and all its signals were sent to that day.
"""

import hashlib
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

import msgspec
from attrs import evolve
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, only
from coord.recipes.parts.paging import ask
from coord.workers.gates.condition_reads import observe
from coord.workers.gates.condition_watches import Trigger, triggers
from coord.workers.gates.conditions import (
    Drained,
    Leaf,
    LeafState,
    NoneDead,
    RunDone,
    Signal,
    decode_given,
    holds_if,
    leaves,
    signal_names_of,
    signal_state,
    store_leaves,
)
from coord.workers.gates.counts import build_start_counting_ops
from coord.workers.gates.partition_reads import find_partitioned_queues, has_expired, read_tally
from coord.workers.gates.partitions import ACCEPTED, PartitionTally, Window, partition_leaves
from coord.workers.gates.run_reads import RuleVersions
from coord.workers.gates.unpartitioned_jobs import Search, UnpartitionedJobs
from coord.workers.gates.windows import (
    Opening,
    counted_keys,
    counted_leaves,
    mark_key,
    opening_key,
    own_openings_prefix,
    read_openings,
    success_queues,
)
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn, unchanged_since
from coord.workers.jobs.operations.filling import build_filling_read
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.gating.older_counts import LegacyCounts
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.run import Run, StageState
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.timetable.intervals import KEPT_MS, KEPT_RUNS_MAX
from coord.workers.timetable.times import iso

# The most stages for which a repair records its signals. It limits the size of the transaction, in
# which the steward may continue up to 32 runs.
REPAIRS_NOTED = 4
_EXPIRED = LeafState(
    0,
    1,
    by="the partition records of this run have expired. Check its input, and then use "
    "`coord pipeline open-gate`",
)

type ReadTally = Callable[[str, PartitionKeys, Window], Awaitable[PartitionTally]]
"""Returns the partitions that the stage with a given name waits for."""


def needs_reading(stage: Stage, run: Run) -> bool:
    """Tell whether the gate of a stage depends on keys outside of its pipeline."""
    return bool(store_leaves(stage.gate) or (run.schedule and signal_names_of(stage.gate)))


def build_counting_ops(places: Places, pipeline: Pipeline) -> list[TxnOp]:
    """Build operations that enable success counting for the queues in a pipeline's gates."""
    queues = success_queues(*counted_leaves(stage.gate) for stage in pipeline.stages)
    return build_start_counting_ops(places, queues)


def awaiting(places: Places, pipeline: Pipeline) -> list[TxnOp]:
    """Build operations that preserve the job counts and run histories a pipeline awaits."""
    upstream_names = sorted(
        {leaf.schedule for leaf in pipeline.store_leaves if isinstance(leaf, RunDone)}
    )
    retention_ops = (ops.put(places.awaited_schedule(schedule)) for schedule in upstream_names)
    return [*build_counting_ops(places, pipeline), *retention_ops]


def stage_triggers(places: Places, stage: Stage, run: Run) -> list[Trigger]:
    """Return the changes that may open the gate of a stage."""
    all_triggers = [*triggers(places, leaf) for leaf in store_leaves(stage.gate)]
    if run.schedule and (count_leaves := counted_leaves(stage.gate)):
        all_triggers += (Trigger((counted_keys(places, leaf),)) for leaf in count_leaves)
        all_triggers.append(Trigger((mark_key(places, run.schedule, stage.name),)))
    # A queue's first partition changes how the leaf is evaluated.
    for leaf in partition_leaves(stage.gate) if run.info else ():
        all_triggers.append(Trigger((PartitionKeys.of(places, leaf.queue).prefix,), level=1))
    if run.schedule and signal_names_of(stage.gate):
        all_triggers.append(Trigger((places.day_signals(run.schedule),)))
    return all_triggers


def signal_prefixes(places: Places, run: RunInfo) -> tuple[bytes, bytes]:
    """Return the key prefixes of the signals for a run's day and for its scheduled time."""
    prefix = places.day_signals(run.schedule)
    return prefix + f"{run.day}/".encode(), prefix + f"{iso(run.due_unix_ms)}/".encode()


def build_trim_openings_op(places: Places, run: RunInfo) -> TxnOp:
    """Return the operation that deletes a schedule's openings from before its history."""
    oldest_unix_ms = oldest_kept_unix_ms(run)
    deletes = [
        ops.delete(
            prefix(places, run.schedule, 0), range_end=prefix(places, run.schedule, oldest_unix_ms)
        )
        for prefix in (opening_key, own_openings_prefix)
    ]
    return ops.txn((), deletes)


def oldest_kept_unix_ms(run: RunInfo) -> int:
    """Return the earliest scheduled time that the history of a run's schedule may still have."""
    kept_ms = min(KEPT_MS, KEPT_RUNS_MAX * (run.due_unix_ms - run.previous_unix_ms))
    # A run on request may have a short interval, or be for a time after which many have opened.
    oldest_unix_ms = run.due_unix_ms - (kept_ms if run.cause in ("due", "buffered") else KEPT_MS)
    return max(oldest_unix_ms, 1)


async def build_repair_ops(
    client: KeyStore, places: Places, run: RunInfo, used: Mapping[str, Collection[str]]
) -> list[TxnOp]:
    """Build operations that record that a repair uses the current version of signals.

    `used` maps each stage to its signal names. Only the first REPAIRS_NOTED stages are recorded.
    """
    names = [name for name in sorted(used) if used[name]][:REPAIRS_NOTED]
    keys = [opening_key(places, run.schedule, run.due_unix_ms, name) for name in names]
    if not keys:
        return []
    reply = await client.txn(success=list(map(ops.get, keys)))
    txn_ops = list[TxnOp]()
    for name, kv in zip(names, map(only, reply.replies), strict=True):
        if kv and (opening := decode_as(kv.value, Opening)) and opening.is_open:
            opened_revision = opening.opened_revision or kv.mod_revision
            signals = opening.used | dict.fromkeys(used[name], reply.revision)
            updated_opening = replace(opening, opened_revision=opened_revision, used=signals)
            # The steward may rewrite the opening after the read. The nested transaction then leaves
            # the newer record alone, without failing the repair.
            guard = ops.modified(kv.key, "==", kv.mod_revision)
            txn_ops.append(ops.txn([guard], [updated_opening.put(kv.key)]))
    return txn_ops


async def build_skip_wait_ops(
    client: KeyStore, places: Places, run: Run, stage: Stage, now_unix_ms: int
) -> list[TxnOp]:
    """Build operations that end a stage's wait as if it had been skipped at its timeout."""
    stage_run = run.stages[stage.name]
    if not run.schedule or stage_run.opened_unix_ms or not needs_reading(stage, run):
        return []
    observations = await RunGates(client, places, is_steward=False).read(run, [stage], now_unix_ms)
    has_closed_count = (
        observations[stage.name].counted and stage_run.state is not StageState.WAITING
    )
    skip_txn = observations[stage.name].skipping
    return (
        [ops.txn(skip_txn.compare, skip_txn.ops)] if skip_txn.ops and not has_closed_count else []
    )


class RunGates:
    """Reads the gates of stages.

    Only the steward's instance also writes marks, which record how many jobs a stage has counted;
    see `older_counts`. An `Opening` records that a stage stopped waiting for a scheduled time.
    """

    def __init__(self, client: KeyStore, places: Places, *, is_steward: bool) -> None:
        self._client = client
        self._places = places
        self._rules = RuleVersions(client, places)
        self._unpartitioned = UnpartitionedJobs(client, places)
        self._legacy = LegacyCounts(client, places, self._rules, is_steward=is_steward)

    async def read(
        self, run: Run, stages: Sequence[Stage], now_unix_ms: int, tallies: ReadTally | None = None
    ) -> dict[str, StageObservation]:
        """Return by stage what its gate waits for. The steward passes its cached `tallies`."""
        while True:
            with UntilCompacted():
                return await self._read_once(run, stages, now_unix_ms, tallies or self._read_tally)

    async def _read_tally(self, stage: str, keys: PartitionKeys, window: Window) -> PartitionTally:
        return await read_tally(self._client, keys, window)

    async def _read_once(
        self, run: Run, stages: Sequence[Stage], now_unix_ms: int, tallies: ReadTally
    ) -> dict[str, StageObservation]:
        """Make one attempt at `read`, which fails if its revision is compacted."""
        info = run.info
        if info is None:
            shared_observation = await self._observe(run, stages, frozenset(), now_unix_ms)
            return {stage.name: shared_observation for stage in stages}
        partitioned_leaves = await self._find_partitioned_leaves(stages)
        # Read the marks before the conditions. If another run advanced a mark in between, the
        # opposite order would give a mark that is ahead of the revision at which jobs are counted.
        legacy_marks = {}
        for stage in stages if run.schedule else ():
            count_leaves = [
                leaf for leaf in counted_leaves(stage.gate) if leaf not in partitioned_leaves
            ]
            if count_leaves:
                mark = await self._legacy.mark(run, info, stage, count_leaves, now_unix_ms)
                legacy_marks[stage.name] = count_leaves, mark
        shared_observation = await self._observe(run, stages, partitioned_leaves, now_unix_ms)
        openings: dict[str, Opening] = {}
        if run.schedule and (
            partitioned_leaves or any(signal_names_of(stage.gate) for stage in stages)
        ):
            openings = await read_openings(self._client, self._places, info)
        observations = {}
        for stage in stages:
            accepted_opening = _find_accepted_opening(run, stage, openings)
            observation = await self._with_partitions(
                run, stage, shared_observation, accepted_opening, tallies, now_unix_ms
            )
            observation = _with_accepted_signals(stage, observation, accepted_opening)
            opening = Opening(
                now_unix_ms,
                is_open=True,
                has_signals=_has_signals(run, stage, observation),
                gate_digest=gate_digest(stage),
            )
            if stage.name in legacy_marks:
                count_leaves, mark = legacy_marks[stage.name]
                observation = await self._legacy.observe(
                    run, info, stage, count_leaves, mark, observation, opening
                )
            elif run.schedule and _has_changeable_input(stage, partitioned_leaves):
                key = opening_key(self._places, info.schedule, info.due_unix_ms, stage.name)
                skipped_opening = replace(opening, was_skipped=accepted_opening is None)
                observation = evolve(
                    observation,
                    opening=PendingTxn((), (opening.put(key),)),
                    skipping=PendingTxn((), (skipped_opening.put(key),)),
                )
            observations[stage.name] = observation
        return observations

    async def _find_partitioned_leaves(self, stages: Sequence[Stage]) -> frozenset[Leaf]:
        candidates = [*partition_leaves(stage.gate) for stage in stages]
        names = (leaf.queue for leaf in candidates)
        queues = await find_partitioned_queues(self._client, self._places, names)
        return frozenset(leaf for leaf in candidates if leaf.queue in queues)

    async def _observe(
        self, run: Run, stages: Sequence[Stage], partitioned: frozenset[Leaf], now_unix_ms: int
    ) -> StageObservation:
        """Read the conditions that mean the same for all stages, at one revision."""
        leaves_to_read = dict.fromkeys(
            leaf for stage in stages for leaf in store_leaves(stage.gate) if leaf not in partitioned
        )
        has_signals = run.schedule and any(signal_names_of(stage.gate) for stage in stages)
        prefixes = signal_prefixes(self._places, run.info) if run.info and has_signals else ()
        reads = [ops.get(prefix, prefix=True) for prefix in prefixes]
        observation, replies = await observe(
            self._client,
            self._places,
            leaves_to_read,
            now_unix_ms,
            reads,
            run=run.info,
            rules=self._rules,
        )
        signals: dict[Leaf, LeafState] = {
            Signal(kv.key.removeprefix(prefix).decode()): signal_state(decode_given(kv.value))
            for prefix, reply in zip(prefixes, replies, strict=True)
            if isinstance(reply, RangeReply)
            for kv in reply.kvs
        }
        return StageObservation(
            {**observation.states, **signals},
            observation.revision,
            observation.wake_unix_ms,
            observation.impossible,
            observation.guards,
            blocking=observation.blocking,
            turns=observation.turns,
            pending_runs=observation.pending_runs,
            partitioned=partitioned,
        )

    async def _with_partitions(
        self,
        run: Run,
        stage: Stage,
        observation: StageObservation,
        accepted_opening: Opening | None,
        tallies: ReadTally,
        now_unix_ms: int,
    ) -> StageObservation:
        """Add the conditions of a stage that are about partitioned queues."""
        assert run.info is not None
        stage_leaves = [
            leaf for leaf in partition_leaves(stage.gate) if leaf in observation.partitioned
        ]
        accepted_revision = accepted_opening.opened_revision if accepted_opening else 0
        for queue in sorted({leaf.queue for leaf in stage_leaves}):
            keys = PartitionKeys.of(self._places, queue)
            window = Window.of(run.info, stage.partition_days_ago)
            tally = await tallies(stage.name, keys, window)
            states: dict[Leaf, LeafState] = {
                leaf: tally.state_of(leaf, accepted_revision)
                for leaf in stage_leaves
                if leaf.queue == queue
            }
            drained = Drained(queue)
            if drained in states and states[drained].holds:
                # The cached tally can lag, and a job can be enqueued before the stage opens. Take
                # the guards before the next await, while the tally's revision still matches
                # `states`.
                observation = evolve(observation, guards=(*observation.guards, *tally.unchanged()))
            observation = await self._with_other_jobs(
                run,
                stage,
                evolve(observation, states={**observation.states, **states}),
                queue,
                accepted_revision,
                now_unix_ms,
            )
            # Check after reading the tally, so that a concurrent expiry cannot go unnoticed.
            if await has_expired(self._client, keys, window):
                observation = evolve(
                    observation,
                    states={**observation.states, **dict.fromkeys(states, _EXPIRED)},
                    impossible=observation.impossible.union(states),
                )
            observation = evolve(
                observation,
                tallies={**observation.tallies, queue: tally},
                was_accepted=accepted_opening is not None,
            )
        return observation

    async def _with_other_jobs(
        self,
        run: Run,
        stage: Stage,
        observation: StageObservation,
        queue: str,
        accepted_revision: int,
        now_unix_ms: int,
    ) -> StageObservation:
        """Make `Drained` and `NoneDead` false if a queue's jobs without a partition require it."""
        assert run.info is not None
        assert stage.gate is not None
        states = dict(observation.states)
        drained, none_dead = Drained(queue), NoneDead(queue)

        def may_hold(leaf: Leaf) -> bool:
            return leaf not in observation.partitioned or leaf not in states or states[leaf].holds

        true_leaves = [
            leaf for leaf in (drained, none_dead) if leaf in states and states[leaf].holds
        ]
        # A queue may have many dead jobs, so they are read only when that can decide the gate.
        if none_dead in true_leaves and not holds_if(stage.gate, may_hold):
            true_leaves.remove(none_dead)
        if not true_leaves:
            return observation
        filling = await ask(self._client, build_filling_read(self._places, queue))
        if filling.kvs and drained in true_leaves:
            states[drained] = LeafState(0, 1, by="more jobs are being enqueued")
            true_leaves.remove(drained)
        search = Search(
            queue=queue,
            revision=filling.revision,
            accepted_revision=accepted_revision,
            since_unix_ms=_start_of_input_unix_ms(run.info),
            due_unix_ms=run.info.due_unix_ms,
            started_unix_ms=run.started_unix_ms,
        )
        for leaf in true_leaves:
            if job := await self._unpartitioned.find(leaf, search):
                failure = "dead: " if job.is_dead else "failing: " if leaf is none_dead else ""
                states[leaf] = LeafState(0, 1, by=f"{failure}job {job.id}, which has no partition")
                wakes_unix_ms = observation.wake_unix_ms, job.recheck_unix_ms(now_unix_ms)
                observation = evolve(
                    observation,
                    wake_unix_ms=min(filter(None, wakes_unix_ms)),
                    closed_by_dead_job=observation.closed_by_dead_job.union([leaf] * job.is_dead),
                )
            elif leaf is none_dead:  # a job may die before the stage opens
                guard = unchanged_since(self._places.queue(queue).dead, search.revision)
                observation = evolve(observation, guards=(*observation.guards, guard))
        return evolve(observation, states=states)


def _start_of_input_unix_ms(run: RunInfo) -> int:
    """Return the start of a run's interval, or of its day if the interval is empty."""
    if run.previous_unix_ms < run.due_unix_ms:
        return run.previous_unix_ms
    return round(Window.of(run).start.timestamp() * 1000)


def _find_accepted_opening(
    run: Run, stage: Stage, openings: Mapping[str, Opening]
) -> Opening | None:
    """Return the opening with which a stage accepted its scheduled time's input, if any.

    A stage without an opening inherits that of a removed stage with exactly the same gate.
    """
    opening = openings.get(stage.name)
    if opening is None and not run.is_partial:  # a partial run does not list the other stages
        former_openings = (
            candidate
            for name, candidate in openings.items()
            if name not in run.stages and candidate.gate_digest == gate_digest(stage)
        )
        opening = max(
            former_openings, key=lambda candidate: candidate.opened_revision, default=None
        )
    return None if opening is None or opening.was_skipped else opening


def gate_digest(stage: Stage) -> str:
    """Return a short hash of a stage's gate, which identifies the stage after a rename."""
    encoded = msgspec.json.encode((stage.gate, stage.partition_days_ago))
    return hashlib.sha256(encoded).hexdigest()[:16]


def can_be_outdated(stage: Stage) -> bool:
    """Tell whether a stage waits for runs, signals, or queues that may have partitions."""
    return _has_changeable_input(stage, partition_leaves(stage.gate))


def _has_changeable_input(stage: Stage, partitioned: Collection[Leaf]) -> bool:
    """Tell whether a stage waits for something that can change after it has opened."""
    return any(
        isinstance(leaf, RunDone | Signal) or leaf in partitioned for leaf in leaves(stage.gate)
    )


def _with_accepted_signals(
    stage: Stage, observation: StageObservation, accepted_opening: Opening | None
) -> StageObservation:
    """Treat a stage's signals as sent if an earlier opening had accepted all of them."""
    if accepted_opening is None or not accepted_opening.has_signals:
        return observation
    signals: dict[Leaf, LeafState] = {
        Signal(name): ACCEPTED for name in signal_names_of(stage.gate)
    }
    return evolve(observation, states={**signals, **observation.states})


def _has_signals(run: Run, stage: Stage, observation: StageObservation) -> bool:
    """Tell whether a stage's signals were all sent for its day, or overridden by a user.

    A signal sent to one pipeline does not count, because it is deleted with the pipeline.
    """
    names = signal_names_of(stage.gate)
    are_given = all(Signal(name) in observation.states for name in names)
    return bool(names and (are_given or run.stages[stage.name].gate_override))
