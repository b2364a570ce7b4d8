"""Reads what the gates of some stages wait for outside of their pipeline, to decide or explain.

In the run of a schedule, ended jobs count since the stage last stopped waiting in any run of that
schedule; see `gates.windows`. What succeeds soon after the opening still belongs to that run, so a
surplus job cannot shift all later counts; see `gates.stragglers`. Signals may have been given to
its day.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial

import msgspec
from attrs import evolve, field, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, only
from coord.workers.gates.condition_reads import Observation, observe
from coord.workers.gates.condition_watches import Trigger, triggers
from coord.workers.gates.conditions import (
    Leaf,
    LeafState,
    QueueSize,
    RunDone,
    Signal,
    decode_given,
    leaves,
    signal_names_of,
    signal_state,
    store_leaves,
    timeout_ms,
)
from coord.workers.gates.counts import counting, last_success_unix_ms, recent_successes
from coord.workers.gates.run_reads import RuleVersions, RunHistory
from coord.workers.gates.stragglers import find_stragglers, without_guess
from coord.workers.gates.windows import (
    CountedLeaf,
    Mark,
    Opening,
    StoredMark,
    count,
    counted_keys,
    counted_leaves,
    mark_key,
    opening_key,
    read_mark,
    success_queues,
)
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import NO_MOVE, Move
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.pipelines.run import WAITED, Run, StageRun, StageState
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.timetable.intervals import KEPT_MS, KEPT_RUNS_MAX
from coord.workers.timetable.times import iso

REPAIRS_NOTED = 4  # stages; the steward continues up to 32 runs in one transaction
_ASKED = ("run", "backfill")
_PASSED = "not counted again for a past due time"


@frozen
class StageObservation(Observation):
    """What the gate of one stage waits for.

    Attributes:
        opening: the step that goes with its opening.
        skipping: the step that goes with a timeout after which the run goes on without it.
        closing: the step that goes with any other end of its wait.
        counted: the leaves that count since the last opening.
    """

    opening: Move = NO_MOVE
    skipping: Move = NO_MOVE
    closing: Move = NO_MOVE
    counted: frozenset[Leaf] = field(factory=frozenset)

    def step_to(self, after: StageRun) -> Move:
        """Return the step that goes with the way in which the stage has stopped waiting."""
        if after.opened_unix_ms:
            return self.opening
        goes_on = after.state is StageState.SKIPPED and after.cause.startswith(WAITED)
        return self.skipping if goes_on else self.closing


def needs_reading(stage: Stage, run: Run) -> bool:
    """Tell whether the gate of a stage depends on keys outside of its pipeline."""
    return bool(store_leaves(stage.gate) or (run.schedule and signal_names_of(stage.gate)))


def counting_for(places: Places, pipeline: Pipeline) -> list[TxnOp]:
    """Return the operations from which on the successes that a pipeline waits for are counted."""
    queues = success_queues(it for stage in pipeline.stages for it in counted_leaves(stage.gate))
    return counting(places, queues)


def awaiting(places: Places, pipeline: Pipeline) -> list[TxnOp]:
    """Return the operations that keep what the runs of a scheduled pipeline will wait for."""
    awaited = sorted({it.schedule for it in pipeline.store_leaves if isinstance(it, RunDone)})
    keeping = (ops.put(places.awaited_schedule(it)) for it in awaited)
    return [*counting_for(places, pipeline), *keeping]


def stage_triggers(places: Places, stage: Stage, run: Run) -> list[Trigger]:
    """Return the changes that may open the gate of a stage."""
    found = [each for leaf in store_leaves(stage.gate) for each in triggers(places, leaf)]
    if run.schedule and (counted := counted_leaves(stage.gate)):
        found += (Trigger((counted_keys(places, leaf),)) for leaf in counted)
        found.append(Trigger((mark_key(places, run.schedule, stage.name),)))
    if run.schedule and signal_names_of(stage.gate):
        found.append(Trigger((places.day_signals(run.schedule),)))
    return found


def signal_prefixes(places: Places, run: RunInfo) -> tuple[bytes, bytes]:
    """Return the prefixes of the signals to the day of a run, and to its due time."""
    prefix = places.day_signals(run.schedule)
    return prefix + f"{run.day}/".encode(), prefix + f"{iso(run.due_unix_ms)}/".encode()


def trimming(places: Places, run: RunInfo) -> TxnOp:
    """Return the operation that deletes a schedule's openings from before its history."""
    kept_ms = min(KEPT_MS, KEPT_RUNS_MAX * (run.due_unix_ms - run.previous_unix_ms))
    # A run on request may have a short interval, or be for a time after which many have opened.
    oldest = run.due_unix_ms - (kept_ms if run.cause in ("due", "buffered") else KEPT_MS)
    first, end = (opening_key(places, run.schedule, each) for each in (0, max(oldest, 1)))
    return ops.delete(first, range_end=end)


async def noting_repair(
    client: KeyStore, places: Places, run: RunInfo, used: Mapping[str, Collection[str]]
) -> list[TxnOp]:
    """Return the operations that note, by stage, the signals that are used as they are now."""
    names = [name for name in sorted(used) if used[name]][:REPAIRS_NOTED]
    keys = [opening_key(places, run.schedule, run.due_unix_ms, name) for name in names]
    if not keys:
        return []
    reply, steps = await client.txn(success=list(map(ops.get, keys))), list[TxnOp]()
    for name, kv in zip(names, map(only, reply.replies), strict=True):
        if kv and (was := decode_as(kv.value, Opening)) and was.is_open:
            opened = was.opened_revision or kv.mod_revision
            signals = was.used | dict.fromkeys(used[name], reply.revision)
            noted = replace(was, opened_revision=opened, used=signals)
            unchanged = ops.modified(kv.key, "==", kv.mod_revision)
            steps.append(ops.txn([unchanged], [_storing(kv.key, noted)]))
    return steps


async def ending_wait(
    client: KeyStore, places: Places, run: Run, stage: Stage, now_unix_ms: int
) -> list[TxnOp]:
    """Return the operations with which a run goes on without a stage, as after its timeout."""
    at = run.stages[stage.name]
    has_closed_count = counted_leaves(stage.gate) and at.state is not StageState.WAITING
    if not run.schedule or at.opened_unix_ms or has_closed_count or not needs_reading(stage, run):
        return []
    found = await RunGates(client, places, is_steward=False).read(run, [stage], now_unix_ms)
    move = found[stage.name].skipping
    return [ops.txn(move.compare, move.ops)] if move.ops else []


@frozen
class _CountEnd:
    """How a count ends if its stage opens now.

    Attributes:
        closes_unix_ms, unsure_unix_ms: for its `Opening`.
        lasted_ms: for the `Mark`.
        is_overdrawn: whether it has waited for a job that may be one of the next run.
    """

    closes_unix_ms: int = 0
    unsure_unix_ms: int = 0
    lasted_ms: int = 0
    is_overdrawn: bool = False

    @property
    def unix_ms(self) -> int:
        return max(self.closes_unix_ms, self.unsure_unix_ms)


class RunGates:
    """Reads the gates of stages; only that of the steward writes."""

    def __init__(self, client: KeyStore, places: Places, *, is_steward: bool) -> None:
        self._client = client
        self._places = places
        self._is_steward = is_steward
        self._rules = RuleVersions(client, places)

    async def read(
        self, run: Run, stages: Sequence[Stage], now_unix_ms: int
    ) -> dict[str, StageObservation]:
        """Return by stage what its gate waits for, all at one revision."""
        while True:
            with UntilCompacted():
                return await self._read(run, stages, now_unix_ms)

    async def _read(
        self, run: Run, stages: Sequence[Stage], now_unix_ms: int
    ) -> dict[str, StageObservation]:
        info = run.info if run.schedule else None
        marks = {
            stage.name: await self._mark(run, info, stage, now_unix_ms) for stage in stages if info
        }
        wanted = dict.fromkeys(leaf for stage in stages for leaf in store_leaves(stage.gate))
        names = [name for stage in stages for name in signal_names_of(stage.gate)]
        prefixes = signal_prefixes(self._places, info) if info and names else ()
        reads = [ops.get(prefix, prefix=True) for prefix in prefixes]
        found, replies = await observe(
            self._client, self._places, wanted, now_unix_ms, reads, run=run.info, rules=self._rules
        )
        signals: dict[Leaf, LeafState] = {
            Signal(kv.key.removeprefix(prefix).decode()): signal_state(decode_given(kv.value))
            for prefix, reply in zip(prefixes, replies, strict=True)
            if isinstance(reply, RangeReply)
            for kv in reply.kvs
        }
        shared = StageObservation(
            {**found.states, **signals},
            found.revision,
            found.wake_unix_ms,
            found.impossible,
            found.guards,
            blocking=found.blocking,
            turns=found.turns,
        )
        if info is None:
            return {stage.name: shared for stage in stages}
        return {
            stage.name: await self._in_run(run, info, stage, marks[stage.name], shared, now_unix_ms)
            for stage in stages
        }

    async def _mark(
        self, run: Run, info: RunInfo, stage: Stage, now_unix_ms: int
    ) -> StoredMark | None:
        if not (counted := counted_leaves(stage.gate)):
            return None
        if self._is_steward and not run.is_partial:
            await self._inherit_mark(run, info, stage.name, counted, now_unix_ms)
        return await self._settled_mark(info, stage.name, counted, now_unix_ms)

    async def _settled_mark(
        self, info: RunInfo, stage: str, counted: Sequence[CountedLeaf], now_unix_ms: int
    ) -> StoredMark:
        """Return the mark of a stage, beyond the stragglers of its last opening if that is over."""
        key, began = mark_key(self._places, info.schedule, stage), partial(self._began, info)
        while True:
            at = await read_mark(
                self._client, self._places, key, counted, began, is_steward=self._is_steward
            )
            last_key = opening_key(self._places, info.schedule, at.mark.number, stage)
            kv = only(await self._client.get(last_key))
            last = decode_as(kv.value, Opening) if kv else None
            if not (kv and last and 0 < last.ends_unix_ms <= now_unix_ms):
                return at
            late = await find_stragglers(self._client, self._places, counted, at.mark, last)
            mark = late.mark
            if late.are_carried:
                mark = replace(mark, carried_unix_ms=now_unix_ms)
            if not self._is_steward:
                return evolve(at, mark=mark)
            opened = last.opened_revision or kv.mod_revision
            last = replace(
                _ended(last), opened_revision=opened, is_overtaken=late.revision > opened
            )
            guards = [at.unchanged, ops.modified(last_key, "==", kv.mod_revision)]
            await self._client.txn(guards, [at.moved(mark), _storing(last_key, last)])

    async def _inherit_mark(
        self, run: Run, info: RunInfo, stage: str, counted: Sequence[CountedLeaf], now_unix_ms: int
    ) -> None:
        """Let a renamed stage go on with its count of the previous due time, or of a later one."""
        prefix = mark_key(self._places, info.schedule, "")
        found = (await self._client.get(prefix, prefix=True)).kvs
        kvs = {kv.key.removeprefix(prefix).decode(): kv for kv in found}
        own = kvs.get(stage)
        counted_until = mark.number if own and (mark := decode_as(own.value, Mark)) else 0
        for name, kv in kvs.items():
            former = None if name in run.stages else decode_as(kv.value, Mark)
            if not former or former.number <= counted_until:
                continue
            if sorted(former.done) != success_queues(counted):
                continue
            # Its last opening is stored under its former name.
            at = await self._settled_mark(info, name, counted, now_unix_ms)
            if at.mark.number == info.previous_unix_ms or at.mark.number > info.due_unix_ms:
                key = mark_key(self._places, info.schedule, stage)
                heir = StoredMark(key, at.mark, own.mod_revision if own else 0)
                await self._client.txn([heir.unchanged], [heir.moved(at.mark)])
                return

    async def _count_end(
        self, run: Run, info: RunInfo, stage: Stage, mark: Mark, now_unix_ms: int
    ) -> _CountEnd:
        """Return how the count of a run ends if its stage opens now.

        It closes at its `gate_timeout`. Without one, its jobs may all come before its start, unless
        it has waited for one, or has counted those of a due time without a run. The second half of
        an interval is always the next one's.
        """
        since = _waits_since(run, stage)
        interval_ms = info.due_unix_ms - info.previous_unix_ms
        halfway = _halfway(info)
        if stage.gate_timeout:
            return _CountEnd(min(since + timeout_ms(stage.gate_timeout), halfway))
        if not (queues := success_queues(counted_leaves(stage.gate))):
            return _CountEnd()
        soon = min(now_unix_ms + interval_ms // 4, halfway)
        unsure = min(max(soon, info.due_unix_ms + mark.lasted_ms), halfway)
        last = max([await last_success_unix_ms(self._client, self._places, it) for it in queues])
        if last > since:
            lasted_ms = soon - info.due_unix_ms if soon > now_unix_ms else 0
            return _CountEnd(soon, unsure, lasted_ms, is_overdrawn=last > halfway)
        follows_hole = mark.number < info.previous_unix_ms
        return _CountEnd(soon if follows_hole else 0, unsure)

    async def _began(self, info: RunInfo) -> tuple[int, int]:
        """Return since when a stage without a mark counts, and from which due time on."""
        history = RunHistory(self._client, self._places, info.schedule, self._rules)
        created_unix_ms = await history.created_unix_ms()
        key = self._places.run_outcome(info.schedule, info.number - 1)
        kv = only(await self._client.get(key))
        before = decode_as(kv.value, RunOutcome) if kv else None
        since_unix_ms = before.ended_unix_ms if before else info.previous_unix_ms
        return max(since_unix_ms, created_unix_ms - 1), created_unix_ms

    async def _under_former_name(self, run: Run, info: RunInfo) -> Opening | None:
        """Return how a stage that the run does not have has waited for its due time, if one has."""
        prefix = opening_key(self._places, info.schedule, info.due_unix_ms)
        kvs = (await self._client.get(prefix, prefix=True)).kvs if not run.is_partial else ()
        gone = (kv for kv in kvs if kv.key.removeprefix(prefix).decode() not in run.stages)
        found = next(filter(None, (decode_as(kv.value, Opening) for kv in gone)), None)
        return found and _ended(found)

    async def _own_share(
        self,
        info: RunInfo,
        counted: Sequence[CountedLeaf],
        had: Opening,
        found: Mapping[str, int],
        revision: int,
    ) -> tuple[dict[str, int], int]:
        """Return how many of the uncounted successes a belated run takes, and up to which revision.

        Its own jobs were enqueued before its earlier wait ended, or before the last success in the
        first half of the interval. Of the others it takes what it lacks; or all if it has none,
        because its whole batch may have been late.
        """
        recent = {
            queue: (await recent_successes(self._client, self._places, queue, revision))[-number:]
            for queue, number in found.items()
            if number > 0
        }
        in_time = (it for each in recent.values() for it in each if it.unix_ms <= _halfway(info))
        until, taken = max([had.revisions[1], *(it.revision for it in in_time)]), dict(found)
        for queue, successes in recent.items():
            later = sum(it.enqueued_revision > until for it in successes)
            if had.done.get(queue) or later < len(successes):
                wanted = max(found[queue] - later, _lacking(counted, had, queue))
                taken[queue] = min(found[queue], wanted)
        return taken, revision if taken == found else until

    async def _in_run(
        self,
        run: Run,
        info: RunInfo,
        stage: Stage,
        at: StoredMark | None,
        found: StageObservation,
        now_unix_ms: int,
    ) -> StageObservation:
        key = opening_key(self._places, info.schedule, info.due_unix_ms, stage.name)
        opened = Move((), (_storing(key, Opening(now_unix_ms, is_open=True)),))
        if at is None:
            has_awaited = any(isinstance(leaf, RunDone | Signal) for leaf in leaves(stage.gate))
            return evolve(found, opening=opened, skipping=opened) if has_awaited else found
        counted, mark = counted_leaves(stage.gate), at.mark
        kv = only(await self._client.get(key))
        earlier = decode_as(kv.value, Opening) if kv else None
        is_past, is_repair = info.due_unix_ms < mark.number, run.retries or info.cause in _ASKED
        if earlier is None and is_repair:
            earlier = await self._under_former_name(run, info)
        end = _CountEnd(earlier.closes_unix_ms, earlier.unsure_unix_ms) if earlier else _CountEnd()
        if not (is_past or (earlier and earlier.is_open)):
            end = await self._count_end(run, info, stage, mark, now_unix_ms)
        if end.unix_ms > now_unix_ms or (earlier and earlier.ends_unix_ms):
            opening = Opening(
                now_unix_ms,
                is_open=True,
                closes_unix_ms=end.closes_unix_ms,
                unsure_unix_ms=end.unsure_unix_ms,
            )
            opened = Move((), (_storing(key, opening),))
        if earlier.is_open if earlier else is_past and is_repair:
            states = dict(found.states)
            states.update((leaf, LeafState(1, 1, by=_PASSED)) for leaf in counted)
            return evolve(found, states=states, opening=opened, counted=frozenset(counted))
        if mark.guessed and not (is_past or stage.gate_timeout):
            until = _waits_since(run, stage) + info.due_unix_ms - info.previous_unix_ms
            if until <= now_unix_ms:
                mark = without_guess(mark, now_unix_ms)
            else:
                found = evolve(found, wake_unix_ms=min(until, found.wake_unix_ms or until))
        since = await count(self._client, self._places, counted, mark, found.revision, earlier)
        had = earlier or Opening(0, revisions=(mark.revision, found.revision))
        taken = {queue: total - mark.done[queue] for queue, total in since.totals.items()}
        # A run on request may take the jobs of later holes too, which must not wait for them then.
        has_surplus = any(taken[it] > _lacking(counted, had, it) for it in taken)
        is_late = info.cause in _ASKED and not is_past and end.unix_ms <= now_unix_ms
        revision = mark.revision if is_past else found.revision
        if is_past:  # the rest is for the due times that are to come
            taken = {it: min(taken[it], _lacking(counted, had, it)) for it in taken}
        elif earlier or (info.cause not in _ASKED and run.started_unix_ms > _halfway(info)):
            own = earlier or Opening(0)
            taken, revision = await self._own_share(info, counted, own, taken, revision)
        done = {queue: had.done.get(queue, 0) + taken[queue] for queue in taken}
        revisions = had.revisions if is_past else (had.revisions[0], found.revision)
        counted_until = now_unix_ms if is_late and has_surplus and revision == found.revision else 0
        moved = replace(
            mark,
            revision=max(mark.revision, revision),
            done={queue: mark.done[queue] + taken[queue] for queue in taken},
            number=max(mark.number, info.due_unix_ms, counted_until),
            lasted_ms=max(mark.lasted_ms, end.lasted_ms),
            guessed=mark.guessed if is_past else {},
        )
        taking = replace(moved, carried_unix_ms=now_unix_ms) if end.is_overdrawn else moved
        closed = _storing(key, Opening(now_unix_ms, False, done, revisions))
        closing = Move((at.unchanged,), (at.moved(moved), closed))
        return evolve(
            found,
            states={**found.states, **since.states},
            guards=(*found.guards, *since.guards),
            opening=Move((at.unchanged,), (at.moved(taking), *opened.ops)),
            skipping=closing,
            closing=closing,
            counted=frozenset(counted),
        )


def _halfway(info: RunInfo) -> int:
    return info.due_unix_ms + (info.due_unix_ms - info.previous_unix_ms) // 2


def _waits_since(run: Run, stage: Stage) -> int:
    return max(run.stages[name].since_unix_ms for name in (stage.name, *stage.awaits))


def _lacking(counted: Sequence[CountedLeaf], had: Opening, queue: str) -> int:
    sizes = (it for it in counted if isinstance(it, QueueSize) and it.place == "done")
    return max(0, max(it.at_least for it in sizes if it.queue == queue) - had.done.get(queue, 0))


def _ended(opening: Opening) -> Opening:
    return replace(opening, closes_unix_ms=0, unsure_unix_ms=0)


def _storing(key: bytes, opening: Opening) -> TxnOp:
    return ops.put(key, msgspec.json.encode(opening))
