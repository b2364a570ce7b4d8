"""Finds the runs that have gone on before something that they wait for came or changed."""

from collections.abc import Sequence

from attrs import evolve
from msgspec.structs import replace

from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.gates.conditions import Leaf, QueueSize, RunDone, Signal, leaves
from coord.workers.gates.counts import successes_after
from coord.workers.gates.run_reads import AwaitedRun, RuleVersions, RunHistory
from coord.workers.gates.run_states import due_of
from coord.workers.gates.stragglers import find_stragglers
from coord.workers.gates.windows import Mark, Opening, mark_key, opening_key
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.jobs.site import Site
from coord.workers.pipelines.retry_plan import takers
from coord.workers.pipelines.run import STALE
from coord.workers.pipelines.run_gates import signal_prefixes
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.starting.intervals import IntervalRecord
from coord.workers.timetable.intervals import NO_PIPELINE, Fired, last_runs, read_fired


async def with_outdated(
    site: Site, schedule: Schedule, records: Sequence[IntervalRecord]
) -> list[IntervalRecord]:
    """Return consecutive records, in which the successful ones say what has outdated them."""
    if schedule.pipeline is None:
        return list(records)
    inputs = _Inputs(site, schedule, await read_fired(site.client, site.places, schedule.name))
    is_chain = schedule.pipeline.waits_for_runs_of(schedule.name)
    found: list[IntervalRecord] = []
    for record in records:
        why = await inputs.change_since(record) if record.state == "done" else ""
        if not why and record.state == "done" and is_chain and found and found[-1].outdated_by:
            why = "the run before it is outdated"
        found.append(evolve(record, outdated_by=why))
    return found


class _Inputs:
    """Compares each opening of a schedule's stages with all that their gates wait for."""

    def __init__(self, site: Site, schedule: Schedule, firings: Sequence[Fired]) -> None:
        assert schedule.pipeline is not None
        self._site = site
        self._schedule = schedule.name
        self._pipeline = schedule.pipeline
        self._decisive = last_runs(firings)
        self._last: dict[int, dict[str, Fired]] = {}
        """By due time, the last run of each stage alone, and under "" that of all."""
        for each in (it for it in firings if not it.firing.is_for_now):
            self._last.setdefault(each.firing.due_unix_ms, {})[each.firing.stage] = each
        self._gates = {at.name: list(leaves(at.gate)) for at in schedule.pipeline.stages}
        rules = RuleVersions(site.client, site.places)
        self._histories = {
            leaf.schedule: RunHistory(site.client, site.places, leaf.schedule, rules)
            for leaf in schedule.pipeline.store_leaves
            if isinstance(leaf, RunDone)
        }

    async def change_since(self, record: IntervalRecord) -> str:
        """Return what has come after a stage of a due time had opened; "" for nothing."""
        if stale := await self._stale_stage(record):
            return f"stage {stale}: {STALE}"
        if why := await self._left_by_lone_stages(record.due_unix_ms):
            return why
        if not any(self._gates.values()):
            return ""
        own = RunInfo(
            record.due_unix_ms, record.start_unix_ms, record.zone, schedule=self._schedule
        )
        prefix = opening_key(self._site.places, self._schedule, record.due_unix_ms)
        kvs, _ = await read_all(self._site.client, prefix, prefix=True)
        openings = {key.removeprefix(prefix).decode(): kv for key, kv in kvs.items()}
        # A stage without an opening may have had one under its former name.
        former = [kv for name, kv in openings.items() if name not in self._gates]
        for stage, gate in self._gates.items():
            for kv in [openings[stage]] if stage in openings else former:
                for leaf in gate:
                    if what := await self._change_of(leaf, own, kv):
                        return f"{what} after stage {stage} began"
        return await self._signal_after_mark(own) if record.id == NO_PIPELINE else ""

    async def _stale_stage(self, record: IntervalRecord) -> str:
        run = self._decisive.get(record.due_unix_ms)
        kv = await self._end_of(run) if run and record.error else None  # else it lacks nothing
        outcome = decode_as(kv.value, RunOutcome) if kv else None
        return outcome.stale_stage if outcome else ""

    async def _signal_after_mark(self, own: RunInfo) -> str:
        """Return which signal has come for a due time since it was marked as done, if any."""
        run = self._last.get(own.due_unix_ms, {}).get("")
        if run is None or (mark := await self._end_of(run)) is None:
            return ""
        for prefix in signal_prefixes(self._site.places, own):
            for kv in (await self._site.client.get(prefix, prefix=True)).kvs:
                if kv.mod_revision > mark.mod_revision:
                    name = kv.key.removeprefix(prefix).decode()
                    return f"the signal {name} was given after it was marked as done"
        return ""

    async def _left_by_lone_stages(self, due_unix_ms: int) -> str:
        """Return what stages have left undone that have run in pipelines of their own.

        They have replaced their openings, which therefore no longer tell of it.
        """
        last = self._last.get(due_unix_ms, {})
        for stage, run in last.items():
            if run.firing.is_decisive or "" not in last:
                continue
            whole, end = await self._end_of(last[""]), await self._end_of(run)
            if not (whole and end) or end.mod_revision < whole.mod_revision:
                continue
            if (outcome := decode_as(end.value, RunOutcome)) and outcome.state == "done":
                if taking := takers(self._pipeline, {stage}):
                    return f"stage {taking[0]}: {STALE}"
            elif self._gates.get(stage):
                return f"stage {stage} has run again alone, and has not succeeded"
        return ""

    async def _end_of(self, run: Fired) -> KeyValue | None:
        key = self._site.places.run_outcome(self._schedule, run.number)
        return only(await self._site.client.get(key))

    async def _change_of(self, leaf: Leaf, own: RunInfo, kv: KeyValue) -> str:
        client, places = self._site.client, self._site.places
        if not (opening := decode_as(kv.value, Opening)) or not opening.is_open:
            return ""
        revision = opening.opened_revision or kv.mod_revision
        match leaf:
            case Signal(name):
                for prefix in signal_prefixes(places, own):
                    given = (await client.get(prefix + name.encode())).kvs
                    if given and opening.has_missed(name, given[0], revision):
                        return f"the signal {name} was given"
            case QueueSize(queue=queue, place="done"):
                closes = opening.closes_unix_ms
                later = await successes_after(client, places, queue, revision) if closes else ()
                if (
                    opening.is_overtaken
                    or any(unix_ms <= closes for _, unix_ms in later)
                    or await self._last_straggler(leaf, own, kv.key, opening) > revision
                ):
                    return f"a further job of queue {queue} has succeeded"
            case RunDone():
                history = self._histories[leaf.schedule]
                for run in await history.awaited(own, leaf.stage, same_day=leaf.same_day) or ():
                    if await _is_newer(history, leaf, run, opening.unix_ms, revision):
                        return f"{leaf.schedule} of {due_of(own, run.due_unix_ms)} has succeeded"
        return ""

    async def _last_straggler(
        self, leaf: QueueSize, own: RunInfo, key: bytes, opening: Opening
    ) -> int:
        """Return the revision of the last job that may be a run's, while that is undecided."""
        if not opening.unsure_unix_ms:
            return 0
        client, places = self._site.client, self._site.places
        stage = key.removeprefix(opening_key(places, own.schedule, own.due_unix_ms)).decode()
        kv = only(await client.get(mark_key(places, own.schedule, stage)))
        mark = decode_as(kv.value, Mark) if kv else None
        if mark is None or mark.number != own.due_unix_ms or leaf.queue not in mark.done:
            return 0
        mark = replace(mark, done={leaf.queue: mark.done[leaf.queue]})
        return (await find_stragglers(client, places, [leaf], mark, opening)).revision


async def _is_newer(
    history: RunHistory, leaf: RunDone, run: AwaitedRun, unix_ms: int, revision: int
) -> bool:
    if run.run is None:
        return False
    if await history.has_stage_run_since(run.run, leaf.stage, revision):
        return True
    if not run.is_done or run.run.job_id == NO_PIPELINE:  # marking it as done changes no data
        return False
    if not leaf.stage:
        return run.revision > revision
    # The rest of that run may end later; of a deleted one, only its start is known.
    return (run.stage_unix_ms or run.run.firing.fired_unix_ms) > unix_ms
