"""Starts a pipeline after checking it: completely or not at all.

A small pipeline is written in one transaction. One with many jobs is first written in pages under a
lease, so that nothing remains if the starting program dies. The last transaction detaches the pages
from the lease and makes the pipeline live.
"""

import logging
from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import UTC, date, datetime, time
from functools import partial
from zoneinfo import ZoneInfo

import msgspec

from coord.client import ops
from coord.errors import ErrorCode, Unavailable, error_from
from coord.protocol.limits import REQUEST_BYTES_MAX
from coord.protocol.requests import Compare, PutReply, RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.workers.gates.condition_reads import check_pipelines_exist
from coord.workers.gates.condition_warnings import condition_warnings
from coord.workers.gates.conditions import (
    Condition,
    Leaf,
    PipelineDone,
    map_leaves,
    refuse_seconds,
    time_text,
    timeout_ms,
    with_fixed_times,
)
from coord.workers.jobs.admission.quota_usage import refuse_if_full
from coord.workers.jobs.errors import QuotaExceeded
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations.ids import find_row_pipeline, is_row_id
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo, plain_params
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import Calls, Run, StageRun, decode_run, encode, encode_run
from coord.workers.pipelines.spec import (
    KEEP_MS_DEFAULT,
    CheckedCall,
    JobTemplate,
    Pipeline,
    Stage,
)
from coord.workers.timetable.relative_time import resolve_relative

SPEC_BYTES_MAX = 512 * 1024  # a larger pipeline has its listed jobs in pages
PAGE_BYTES = 64 * 1024
DRAFT_TTL_MS = 30_000
PAGES_MAX = 1000  # one transaction detaches all of them from the lease
_ROOM_BYTES = 64 * 1024  # for the rest of the transaction

log = logging.getLogger("coord.workers")


async def start(
    job_space: JobSpace,
    pipeline: Pipeline,
    once: str = "",
    *,
    hooked: bool = False,
    info: RunInfo | None = None,
) -> str:
    """Validate and store a pipeline, and return its ID; see `PipelineStore.start`."""
    check_start(pipeline, once, info)
    pipeline = await _resolve_awaited_rows(job_space, pipeline)
    await check_gates(job_space.client, job_space.places, pipeline)
    if info is not None:
        pipeline = fix_times(pipeline, info.due_unix_ms, info.zone)
    places = PipelinePlaces(job_space.places)
    try:
        queues = {call.queue for stage in pipeline.stages for call in stage.calls}
        await refuse_if_full(job_space.client, job_space.places, queues)
    except QuotaExceeded:
        # A repeated call with the same `once` key starts nothing, so it needs no quota.
        if not (once and (await job_space.client.get(places.once(once), prefix=True)).kvs):
            raise
    run = build_initial_run(pipeline, job_space.timer.now_unix_ms(), hooked=hooked)
    run = msgspec.structs.replace(run, once=once, info=info, user=await user_of(job_space.client))
    encoded = encode(pipeline)
    if len(encoded) <= SPEC_BYTES_MAX:
        return await _start_small(job_space, places, encoded, run)
    async with job_space.client.session(ttl=DRAFT_TTL_MS / 1000) as session:
        return await _start_large(job_space, places, pipeline, run, session)


def check_start(pipeline: Pipeline, once: str, info: RunInfo | None) -> None:
    """Raise Misuse if a pipeline cannot start, whatever the state of the cluster."""
    check(pipeline)
    if once:
        check_name("once", once)
    if info is None and pipeline.has_run_times:
        detail = f"pipeline {pipeline.name!r} waits for a RunTime or RunDone: pass `due`, or "
        detail += "schedule it"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def list_awaited_rows(pipeline: Pipeline) -> list[str]:
    """Return the IDs of the outbox rows whose pipelines the gates of a pipeline wait for."""
    awaited = (leaf.pipeline for leaf in pipeline.store_leaves if isinstance(leaf, PipelineDone))
    return list(filter(is_row_id, awaited))


async def _resolve_awaited_rows(job_space: JobSpace, pipeline: Pipeline) -> Pipeline:
    """Replace the IDs of outbox rows in gates with those of their pipelines, if these exist."""
    own_ids = {row: await find_row_pipeline(job_space, row) for row in list_awaited_rows(pipeline)}
    if not own_ids:
        return pipeline

    def resolve(leaf: Leaf) -> Leaf:
        if isinstance(leaf, PipelineDone) and (own_id := own_ids.get(leaf.pipeline)):
            return msgspec.structs.replace(leaf, pipeline=own_id)
        return leaf

    return _map_gates(pipeline, partial(map_leaves, change=resolve))


def _map_gates(pipeline: Pipeline, change: Callable[[Condition], Condition]) -> Pipeline:
    stages = tuple(
        msgspec.structs.replace(stage, gate=stage.gate and change(stage.gate))
        for stage in pipeline.stages
    )
    return msgspec.structs.replace(pipeline, stages=stages)


def with_checked_stages(pipeline: Pipeline, names: Collection[str]) -> Pipeline:
    """Return a decoded pipeline in which the jobs of some stages count as checked again."""

    def checked(stage: Stage) -> Stage:
        jobs = tuple(CheckedCall(**msgspec.structs.asdict(call)) for call in stage.jobs)
        return msgspec.structs.replace(stage, jobs=jobs)

    stages = tuple(checked(stage) if stage.name in names else stage for stage in pipeline.stages)
    return msgspec.structs.replace(pipeline, stages=stages)


async def _resolve_existing_pipeline(
    job_space: JobSpace, places: PipelinePlaces, once_reply: object
) -> str:
    """Return the ID of the pipeline that holds a `once` key, from the read of that key.

    If the key is still used long after the pipeline ended, the caller probably expects it to last,
    so a warning says when it expires.

    Raises:
        Unavailable: no pipeline holds the key, so the start failed because its lease expired.
    """
    assert isinstance(once_reply, RangeReply), once_reply
    if (once_kv := only(once_reply)) is None:
        raise Unavailable("storing the pipeline took too long; nothing was started")
    pipeline_id = once_kv.key.rpartition(b"/")[2].decode()
    with if_permitted():
        kv = only(await job_space.client.get(places.end(pipeline_id)))
        run = decode_run(kv.value) if kv else None
        if (
            run
            and run.keep_ms <= KEEP_MS_DEFAULT
            and run.ended_unix_ms + DAY_MS // 2 < job_space.timer.now_unix_ms()
        ):
            log.warning(
                "pipeline %s: once=%r is forgotten at %s, and then starts it again; "
                "give it a longer `keep` if the key is used for longer",
                run.name,
                run.once,
                time_text(run.ended_unix_ms + run.keep_ms),
            )
    return pipeline_id


async def check_gates(
    client: KeyStore, places: Places, pipeline: Pipeline, schedules: Collection[str] = ()
) -> None:
    """Refuse a valid pipeline that would not work in this space, and warn of doubtful gates.

    `schedules` names the schedules that are about to be stored with it.

    Raises:
        Refused: the pipeline is above the format level of the space.
        UnknownPipeline: a gate waits for the id of a pipeline that does not exist.
        Misuse: a gate has a time in seconds.
    """
    for stage in pipeline.stages:
        refuse_seconds(f"stage {stage.name!r}", stage.gate)
    await FormatLevel(client, places).check(pipeline)
    if leaves := pipeline.store_leaves:
        await check_pipelines_exist(client, places, leaves)
    own_queues = {call.queue for stage in pipeline.stages for call in stage.calls}
    for stage in pipeline.stages:
        if not stage.gate:
            continue
        for warning in await condition_warnings(client, places, stage.gate, own_queues, schedules):
            log.warning("pipeline %s, stage %s: %s", pipeline.name, stage.name, warning)


def unscheduled_run(
    due: date | None, params: Mapping[str, object] | None, now_unix_ms: int
) -> RunInfo | None:
    """Build the `RunInfo` of a pipeline without a schedule; None without `due` or `params`."""
    if due is None and params is None:
        return None
    due_unix_ms = now_unix_ms
    zone = "UTC"
    if due is not None:
        if type(due) is date:
            due = datetime.combine(due, time(), UTC)
        tzinfo = getattr(due, "tzinfo", None)
        if not isinstance(due, datetime) or not (tzinfo is UTC or isinstance(tzinfo, ZoneInfo)):
            detail = f"due {due!r:.100}: must be a date, or a datetime in UTC or with a ZoneInfo"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
        due_unix_ms = round(due.timestamp() * 1000)
        zone = str(tzinfo)
    return RunInfo(due_unix_ms, due_unix_ms, zone, plain_params(dict(params or {})))


def fix_times(pipeline: Pipeline, due_unix_ms: int, zone: str) -> Pipeline:
    """Return a pipeline with each `RunTime` resolved relative to one scheduled time."""
    resolve = partial(resolve_relative, due_unix_ms=due_unix_ms, zone=zone)
    return _map_gates(pipeline, partial(with_fixed_times, resolve=resolve))


def build_initial_run(pipeline: Pipeline, now_unix_ms: int, *, hooked: bool = False) -> Run:
    """Return the run of a pipeline that starts now; `hooked` if hooks have seen its listed jobs."""
    stages = {
        stage.name: _build_waiting_stage(pipeline, stage, now_unix_ms, hooked)
        for stage in pipeline.stages
    }
    return Run(
        pipeline.name,
        stages,
        now_unix_ms,
        keep_ms=pipeline.keep_ms,
        fail_fast=pipeline.fail_fast,
        overdue_unix_ms=now_unix_ms + timeout_ms(pipeline.timeout) if pipeline.timeout else 0,
    )


def build_start_ops(places: PipelinePlaces, spec: bytes, run: Run) -> list[TxnOp]:
    """Build the operations that start a small pipeline. The first key ends with its ID."""
    return [
        ops.put(places.specs, spec, sequence=True),
        ops.put(places.live, encode_run(run), same_sequence=True),
    ]


def _build_waiting_stage(
    pipeline: Pipeline, stage: Stage, now_unix_ms: int, hooked: bool
) -> StageRun:
    """Build a stage's initial `StageRun`, in the waiting state."""
    listed_count = 1 if stage.collect is not None else len(stage.jobs)
    # Arguments from results are unchecked. Jobs added by other jobs come from checked calls.
    are_args_known = stage.collect is None and stage.for_each is None and not stage.inputs
    is_checked = are_args_known and all(isinstance(call, CheckedCall) for call in stage.jobs)
    return StageRun(
        since_unix_ms=now_unix_ms,
        listed=listed_count,
        checked=is_checked,
        when=stage.when,
        last_round=stage.last_round if pipeline.fail_fast else None,
        hooked=not stage.calls or (hooked and not stage.added_args),
    )


async def _start_small(job_space: JobSpace, places: PipelinePlaces, spec: bytes, run: Run) -> str:
    """Store a pipeline in one transaction, and return its ID or that of its `once` holder."""
    txn_ops = build_start_ops(places, spec, run)
    if run.once:
        txn_ops.append(ops.put(places.once(run.once), same_sequence=True))
    reply = await job_space.client.txn(
        _build_once_guards(places, run), txn_ops, _build_once_reads(places, run)
    )
    first_reply = reply.replies[0]
    if isinstance(first_reply, PutReply):
        return first_reply.key.removeprefix(places.specs).decode()
    return await _resolve_existing_pipeline(job_space, places, first_reply)


async def _start_large(
    job_space: JobSpace, places: PipelinePlaces, pipeline: Pipeline, run: Run, session: KeptLease
) -> str:
    """Write a pipeline's jobs in leased pages, activate it atomically, and return its ID."""
    stage_pages = [(stage, list(_encode_pages(stage.jobs))) for stage in pipeline.stages]
    count = sum(len(pages) for _, pages in stage_pages)
    if count > PAGES_MAX:
        detail = (
            f"its jobs take {count} pages of {PAGE_BYTES} bytes; the maximum is {PAGES_MAX}. List "
            "fewer jobs, or use for_each or feeds"
        )
        raise error_from(ErrorCode.REQUEST_TOO_LARGE, detail)
    draft = await job_space.client.put(places.drafts, lease=session.lease, sequence=True)
    pipeline_id = draft.key.removeprefix(places.drafts).decode()
    keys: list[bytes] = []
    stages: list[Stage] = []
    for stage, pages in stage_pages:
        prefix = places.pages(pipeline_id, stage.name)
        for number, page in enumerate(pages, 1):
            keys.append(prefix + b"a%04d" % number)
            await job_space.client.put(keys[-1], page, lease=session.lease)
        stages.append(msgspec.structs.replace(stage, jobs=()))
    spec = encode(msgspec.structs.replace(pipeline, stages=tuple(stages)))
    if len(spec) > REQUEST_BYTES_MAX - _ROOM_BYTES:
        detail = (
            f"the definition is too large: {len(spec)} bytes without its jobs; use fewer stages "
            "or smaller arguments"
        )
        raise error_from(ErrorCode.REQUEST_TOO_LARGE, detail)
    txn_ops: list[TxnOp] = [
        ops.delete(draft.key),
        ops.put(places.spec(pipeline_id), spec),
        ops.put(places.run(pipeline_id), encode_run(run)),
        *(ops.put(key, ignore_value=True) for key in keys),  # detaches it from the lease
    ]
    if run.once:
        txn_ops.append(ops.put(places.once(run.once) + pipeline_id.encode()))
    once_guards = _build_once_guards(places, run)
    # The lease may expire while the pages are written. The draft has the same lease, so this guard
    # proves that every page still exists.
    guards = [ops.created(draft.key, "==", draft.revision), *once_guards]
    reply = await job_space.client.txn(guards, txn_ops, _build_once_reads(places, run))
    if reply.succeeded:
        return pipeline_id
    if run.once:
        return await _resolve_existing_pipeline(job_space, places, reply.replies[0])
    raise Unavailable(
        "storing the pipeline took too long; nothing was started", ErrorCode.TIMED_OUT
    )


def _encode_pages(jobs: Calls) -> Iterator[bytes]:
    """Yield listed jobs as pages of at most `PAGE_BYTES`, or with a single job."""
    page: list[JobTemplate] = []
    size_bytes = 0
    for call in jobs:
        call_bytes = len(encode((call,)))
        if page and size_bytes + call_bytes > PAGE_BYTES:
            yield encode(tuple(page))
            page = []
            size_bytes = 0
        page.append(call)
        size_bytes += call_bytes
    if page:
        yield encode(tuple(page))


def _build_once_guards(places: PipelinePlaces, run: Run) -> list[Compare]:
    """Build the guard that lets only one of several starts with the same `once` key win."""
    return [ops.missing(places.once(run.once), prefix=True)] if run.once else []


def _build_once_reads(places: PipelinePlaces, run: Run) -> list[TxnOp]:
    return [ops.get(places.once(run.once), prefix=True, limit=1)] if run.once else []
