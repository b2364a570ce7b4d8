"""Reads what the gates of some stages wait for outside of their pipeline, to decide or explain.

In the run of a schedule, ended jobs count since the stage last stopped waiting in any run of that
schedule; see `gates.windows`. What succeeds soon after the opening still belongs to that run, so a
surplus job cannot shift all later counts; see `_closes_unix_ms`. Signals may have been given to its
day.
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
from coord.workers.gates.counts import counting, last_success_unix_ms, read_totals, successes_after
from coord.workers.gates.run_reads import RuleVersions, RunHistory
from coord.workers.gates.windows import (
    CountedLeaf,
    Mark,
    Opening,
    StoredMark,
    count,
    counted_keys,
    counted_leaves,
    opening_key,
    read_mark,
    success_queues,
)
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import NO_MOVE, Move
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.pipelines.run import Run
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
        closing: the step that goes with any other end of its wait.
        counted: the leaves that count since the last opening.
    """

    opening: Move = NO_MOVE
    closing: Move = NO_MOVE
    counted: frozenset[Leaf] = field(factory=frozenset)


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
        found.append(Trigger((_mark_key(places, run.schedule, stage.name),)))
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


def _mark_key(places: Places, schedule: str, stage: str) -> bytes:
    return places.openings(schedule) + b"mark/" + stage.encode()


class RunGates:
    """Reads the gates of stages; only that of the steward writes."""

    def __init__(self, client: KeyStore, places: Places, *, is_steward: bool) -> None:
        self._client = client
        self._places = places
        self._is_steward = is_steward
        self._rules = RuleVersions(client, places)
        self._levels = FormatLevel(client, places)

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
        key, began = _mark_key(self._places, info.schedule, stage.name), partial(self._began, info)
        if self._is_steward and not run.is_partial:
            await self._inherit_mark(run, info, key, success_queues(counted))
        while True:
            at = await read_mark(
                self._client, self._places, key, counted, began, is_steward=self._is_steward
            )
            last_key = opening_key(self._places, info.schedule, at.mark.number, stage.name)
            kv = only(await self._client.get(last_key))
            last = decode_as(kv.value, Opening) if kv else None
            if not (kv and last and 0 < last.closes_unix_ms <= now_unix_ms):
                return at
            mark, late = await self._past_stragglers(at.mark, last.closes_unix_ms)
            if not self._is_steward:
                return evolve(at, mark=mark)
            opened = last.opened_revision or kv.mod_revision
            last = replace(
                last, closes_unix_ms=0, opened_revision=opened, is_overtaken=late > opened
            )
            guards = [at.unchanged, ops.modified(last_key, "==", kv.mod_revision)]
            await self._client.txn(guards, [at.moved(mark), _storing(last_key, last)])

    async def _inherit_mark(self, run: Run, info: RunInfo, key: bytes, queues: list[str]) -> None:
        """Let a renamed stage go on with the count that it had for the previous due time."""
        prefix = _mark_key(self._places, info.schedule, "")
        kvs = {kv.key: kv for kv in (await self._client.get(prefix, prefix=True)).kvs}
        own = kvs.get(key)
        counted_until = mark.number if own and (mark := decode_as(own.value, Mark)) else 0
        for kv in (
            it for it in kvs.values() if it.key.removeprefix(prefix).decode() not in run.stages
        ):
            former = decode_as(kv.value, Mark)
            is_last = former is not None and counted_until < former.number == info.previous_unix_ms
            if former and is_last and sorted(former.done) == queues:
                unchanged = ops.modified(key, "==", own.mod_revision if own else 0)
                await self._client.txn([unchanged], [ops.put(key, kv.value)])
                return

    async def _past_stragglers(self, mark: Mark, closes_unix_ms: int) -> tuple[Mark, int]:
        """Return a mark beyond the successes up to a time, and the revision of the last one."""
        done, last = dict(mark.done), 0
        totals = await read_totals(self._client, self._places, done, 0)
        for queue in done:
            since = await successes_after(self._client, self._places, queue, mark.revision)
            late = [revision for revision, unix_ms in since if unix_ms <= closes_unix_ms]
            # The repair of an earlier due time may have taken some.
            untaken = totals[queue] - done[queue] - (len(since) - len(late))
            done[queue] += max(min(len(late), untaken), 0)
            last = max([last, *late])
        return replace(mark, done=done), last

    async def _closes_unix_ms(
        self, run: Run, info: RunInfo, stage: Stage, mark: Mark, now_unix_ms: int
    ) -> int:
        """Return when the count of a run ends if its stage opens now; 0 for at once.

        That is at its `gate_timeout`. Without one, its jobs may all come before its start, unless
        it has waited for one, or has counted those of a due time without a run. The second half of
        an interval is always the next one's.
        """
        if not await self._levels.is_reached(3):
            return 0
        since = max(run.stages[name].since_unix_ms for name in (stage.name, *stage.awaits))
        interval_ms = info.due_unix_ms - info.previous_unix_ms
        halfway = info.due_unix_ms + interval_ms // 2
        if stage.gate_timeout:
            return min(since + timeout_ms(stage.gate_timeout), halfway)
        follows_hole = mark.number < info.previous_unix_ms
        for queue in success_queues(counted_leaves(stage.gate)):
            if (
                follows_hole
                or await last_success_unix_ms(self._client, self._places, queue) > since
            ):
                return min(now_unix_ms + interval_ms // 4, halfway)
        return 0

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
        return found and replace(found, closes_unix_ms=0)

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
            return evolve(found, opening=opened) if has_awaited else found
        counted, mark = counted_leaves(stage.gate), at.mark
        kv = only(await self._client.get(key))
        earlier = decode_as(kv.value, Opening) if kv else None
        is_past, is_repair = info.due_unix_ms < mark.number, run.retries or info.cause in _ASKED
        if earlier is None and is_repair:
            earlier = await self._under_former_name(run, info)
        closes_unix_ms = earlier.closes_unix_ms if earlier else 0
        if not (is_past or (earlier and earlier.is_open)):
            closes_unix_ms = await self._closes_unix_ms(run, info, stage, mark, now_unix_ms)
        if closes_unix_ms > now_unix_ms or (earlier and earlier.closes_unix_ms):
            opening = Opening(now_unix_ms, is_open=True, closes_unix_ms=closes_unix_ms)
            opened = Move((), (_storing(key, opening),))
        if earlier.is_open if earlier else is_past and is_repair:
            states = dict(found.states)
            states.update((leaf, LeafState(1, 1, by=_PASSED)) for leaf in counted)
            return evolve(found, states=states, opening=opened, counted=frozenset(counted))
        since = await count(self._client, self._places, counted, mark, found.revision, earlier)
        had = earlier or Opening(0, revisions=(mark.revision, found.revision))
        taken = {queue: total - mark.done[queue] for queue, total in since.totals.items()}
        # A run on request may take the jobs of later holes too, which must not wait for them then.
        has_surplus = any(taken[it] > _lacking(counted, had, it) for it in taken)
        is_late = info.cause in _ASKED and not is_past and closes_unix_ms <= now_unix_ms
        if is_past:  # the rest is for the due times that are to come
            taken = {it: min(taken[it], _lacking(counted, had, it)) for it in taken}
        done = {queue: had.done.get(queue, 0) + taken[queue] for queue in taken}
        revisions = had.revisions if is_past else (had.revisions[0], found.revision)
        moved = Mark(
            mark.revision if is_past else found.revision,
            {queue: mark.done[queue] + taken[queue] for queue in taken},
            max(mark.number, info.due_unix_ms, now_unix_ms if is_late and has_surplus else 0),
        )
        closed = _storing(key, Opening(now_unix_ms, False, done, revisions))
        return evolve(
            found,
            states={**found.states, **since.states},
            guards=(*found.guards, *since.guards),
            opening=Move((at.unchanged,), (at.moved(moved), *opened.ops)),
            closing=Move((at.unchanged,), (at.moved(moved), closed)),
            counted=frozenset(counted),
        )


def _lacking(counted: Sequence[CountedLeaf], had: Opening, queue: str) -> int:
    sizes = (it for it in counted if isinstance(it, QueueSize) and it.place == "done")
    return max(0, max(it.at_least for it in sizes if it.queue == queue) - had.done.get(queue, 0))


def _storing(key: bytes, opening: Opening) -> TxnOp:
    return ops.put(key, msgspec.json.encode(opening))
