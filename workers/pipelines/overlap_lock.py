"""Lets a run give up its overlap lock while its gate needs a person.

Unless a schedule allows overlap, its unfinished run holds a key that keeps other runs from
starting: the *overlap lock*. A run without it is stored with `Run._lacks_turn`.

Such a gate waits for a dead job, or for an upstream run that `blocked_upstream` describes. Runs may
share a staging area, so this applies only to a run that has started no stage, and it needs the lock
again before it starts one. A run that only waits for input keeps the lock. So does a run whose
schedule declares an order, with `queue_all` or by waiting for its own runs.

A returning run may share the lock with runs that have not started, because those might always be
waiting for input. Its key is then marked, and they do not start until it has ended. The runs that
have passed it become outdated; see `passed_runs`. If several runs are ready, the earliest starts
first; see `lock_queue`.

A run that may overlap has no lock. It gets the same mark, so that the doctor reports it, and so
that the runs that wait for it let their own successors pass.
"""

from collections.abc import Mapping

import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.conditions import Leaf, NoneDead, QueueSize, RunDone, holds_if
from coord.workers.gates.partitions import partition_leaves
from coord.workers.gates.run_reads import read_all_upstream_names, read_schedule_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.partition_records import PartitionState
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.pipelines.gating import passed_runs
from coord.workers.pipelines.gating.blocked_upstream import has_passed_predecessor, is_blocked
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.lock_queue import LockQueue
from coord.workers.pipelines.plan import find_stages_at_gates
from coord.workers.pipelines.run import Run, RunState, decode_run
from coord.workers.pipelines.spec import Pipeline, Stage

RETURNED = b"returned"


@frozen
class LockChange:
    """What a step of a pipeline does with its overlap lock.

    Attributes:
        must_wait: whether the step must not open a stage, because another run has the overlap lock.
        lacks_lock: the new value of `Run._lacks_turn`; None to keep it.
        guards, ops: for the step's transaction.
    """

    must_wait: bool = False
    lacks_lock: bool | None = None
    guards: tuple[Compare, ...] = ()
    ops: tuple[TxnOp, ...] = ()

    def apply(self, run: Run) -> Run:
        """Return the run with this change."""
        return run if self.lacks_lock is None else replace(run, _lacks_turn=self.lacks_lock)


class _Schedule(msgspec.Struct, frozen=True):
    overlap: str = ""


async def plan_lock_change(
    job_space: JobSpace,
    pipeline: str,
    spec: Pipeline,
    before: Run,
    after: Run,
    observed: dict[str, StageObservation],
    queue: LockQueue,
) -> LockChange:
    """Decide whether the step from `before` to `after` gives up the lock, takes it, or waits."""
    is_live = after.schedule and after.state is RunState.RUNNING
    is_affected = is_live and (before._lacks_turn or _has_blockable_gate(spec))
    if is_affected and after.may_overlap:
        is_stuck = await _waits_only_for_people(job_space, spec, after, observed)
        return LockChange(lacks_lock=is_stuck)
    if is_affected and _has_started(after) and (before._lacks_turn or not _has_started(before)):
        if await has_passed_predecessor(job_space, spec, before):
            # Once started, it would hold the lock while it waits for a run that needs the lock.
            queue.leave(pipeline)
            return LockChange(must_wait=True)
        queue.join(pipeline, before)
        return await _plan_start(job_space, pipeline, before, queue)
    queue.leave(pipeline)
    if is_affected and await _waits_only_for_people(job_space, spec, after, observed):
        return await _plan_giving_up(job_space, pipeline, after)
    return LockChange()


def may_give_up_lock(run: Run) -> bool:
    """Tell whether a run holds an overlap lock, and has started no stage."""
    return bool(run.schedule) and not (run.may_overlap or run._lacks_turn or _has_started(run))


async def find_blocking_holder(
    job_space: JobSpace, run: Run, live_runs: Mapping[str, Run]
) -> str | None:
    """Return the ID of the one of `live_runs` whose lock keeps `run` from starting, if any."""
    if not run.schedule or run.may_overlap or _has_started(run):
        return None
    prefix = job_space.places.schedule_unique(run.schedule)
    locks, _ = await read_all(job_space.client, prefix, prefix=True)
    for key, kv in locks.items():
        holder = key.removeprefix(prefix).decode(errors="replace")
        is_working = holder in live_runs and _has_started(live_runs[holder])
        if is_working and (run._lacks_turn or kv.value == RETURNED):
            return holder
    return None


def _has_blockable_gate(spec: Pipeline) -> bool:
    has_run_gate = any(isinstance(leaf, RunDone) for leaf in spec.store_leaves)
    return has_run_gate or any(partition_leaves(stage.gate) for stage in spec.stages)


def _has_started(run: Run) -> bool:
    return any(stage.opened_unix_ms or stage.has_started for stage in run.stages.values())


async def _waits_only_for_people(
    job_space: JobSpace, spec: Pipeline, run: Run, observed: dict[str, StageObservation]
) -> bool:
    """Tell whether a run has started no stage, and cannot start one without a person."""
    if _has_started(run):
        return False
    is_closed = [
        await _needs_person(job_space, stage, observed.get(stage.name))
        for stage in find_stages_at_gates(spec, run)
    ]
    return bool(is_closed) and all(is_closed)


async def _needs_person(
    job_space: JobSpace, stage: Stage, observation: StageObservation | None
) -> bool:
    """Tell whether a gate would stay closed even if all its other conditions became true."""
    if stage.gate is None or observation is None:
        return False
    blocked = {
        leaf
        for leaf, pending in observation.pending_runs.items()
        if await is_blocked(job_space, leaf.schedule, pending)
    }

    def may_become_true(leaf: Leaf) -> bool:
        if leaf in blocked:
            return False
        if not isinstance(leaf, NoneDead | QueueSize) or leaf not in observation.partitioned:
            return True
        state = observation.states[leaf]
        failed = len(observation.tallies[leaf.queue].by_state[PartitionState.FAILED])
        if isinstance(leaf, NoneDead):
            return state.holds or not (failed or leaf in observation.closed_by_dead_job)
        # A count that would also be short without the failures is waiting for input.
        return state.holds or leaf.place != "done" or state.value + failed < state.target

    return not holds_if(stage.gate, may_become_true)


async def _plan_giving_up(job_space: JobSpace, pipeline: str, run: Run) -> LockChange:
    client = job_space.client
    lock_key = job_space.places.schedule_unique(run.schedule) + pipeline.encode()
    if not (await client.get(lock_key)).kvs:
        return LockChange()
    if run._lacks_turn:  # a repair has given it the overlap lock again; the next step gives that up
        return LockChange(lacks_lock=False)
    schedule = await read_schedule_as(client, job_space.places, run.schedule, _Schedule)
    # With cancel_old, the next run cancels the holder.
    if schedule is None or schedule.overlap in ("cancel_old", "queue_all"):
        return LockChange()
    # A later run could otherwise start a stage, and then hold the lock while it waits for this run.
    if run.schedule in await read_all_upstream_names(client, job_space.places, run.schedule):
        return LockChange()
    return LockChange(lacks_lock=True, ops=(ops.delete(lock_key),))


async def _plan_start(job_space: JobSpace, pipeline: str, run: Run, queue: LockQueue) -> LockChange:
    """Decide whether a run may open its first stage."""
    prefix = job_space.places.schedule_unique(run.schedule)
    own_key = prefix + pipeline.encode()
    locks, revision = await read_all(job_space.client, prefix, prefix=True)
    others = [kv for key, kv in locks.items() if key != own_key]
    if any(kv.value == RETURNED for kv in others):
        return LockChange(must_wait=True)
    # A run that shares the lock was allowed to overlap, and another holder may be waiting for it.
    is_overlapping = bool(others) and not run._lacks_turn
    if not is_overlapping and queue.find_first(run.schedule) != pipeline:
        return LockChange(must_wait=True)
    if not run._lacks_turn:
        return LockChange(guards=(unchanged_since(prefix, revision),))
    places = PipelinePlaces(job_space.places)
    keys = [places.run(kv.key.removeprefix(prefix).decode(errors="replace")) for kv in others]
    guards = [unchanged_since(prefix, revision)]
    for kv in await read_keys(job_space.client, keys):
        other = decode_run(kv.value) if kv else None
        if kv is None or other is None or _has_started(other):
            return LockChange(must_wait=True)
        guards.append(ops.modified(kv.key, "==", kv.mod_revision))
    lock_ops: tuple[TxnOp, ...] = (ops.put(own_key, RETURNED),)
    if run.info and await job_space.levels.is_reached(passed_runs.FORMAT_LEVEL):
        lock_ops += passed_runs.build_return_ops(job_space.places, pipeline, run.info)
    return LockChange(lacks_lock=False, guards=tuple(guards), ops=lock_ops)
