"""Lets the steward start and stop runs for users who may edit a schedule but not write to queues.

The user writes a request, and rewrites the schedule's state unchanged in the same transaction. Only
an editor can do that, so equal revisions prove the permission. The steward replaces the request
with its answer, or deletes the request if there is no answer.

A run starts only while the state still has that revision, and thus is the state that the editor
saw. The start writes a receipt, from which the user learns the run's ID.

A request that no worker answers within 10 seconds is withdrawn. Nothing is then started, or the
call reports that the runs may continue. With `--due`, the steward continues a failed pipeline, but
refuses one that has recorded steps or has not ended. If such a user undoes someone else's bulk
action, only the user's own schedules change.
"""

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.errors import HistoryCompacted, MaybeDone, Misuse, NotDone, Refused, Unavailable
from coord.process.event_log import EventLog
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.errors import Contended, NotLeader
from coord.recipes.mirror import Mirror
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import next_batch, only
from coord.workers.jobs.families.index import ResumeKind
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.operations.old_children import build_stop_children_txn
from coord.workers.jobs.operations.receipts import Receipts, created_id
from coord.workers.pipelines.retries import PreparedRetry
from coord.workers.schedules.checks import as_editor
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.scheduler.repairs import prepare_continuation
from coord.workers.schedules.scheduler.replaced_runs import (
    build_supersede_ops,
    cancel_leftover_children,
    conditions_of,
    find_leftover_children,
    replaced_children,
    with_cancellation,
)
from coord.workers.schedules.scheduler.spawned_jobs import resume_spawned_jobs
from coord.workers.schedules.scheduler.starting import (
    ScheduleSnapshot,
    no_new_backfill,
    read_schedule,
    run_now,
    unchanged,
)
from coord.workers.schedules.scheduler.stored_form import encode_state
from coord.workers.schedules.scheduler.unfinished_runs import (
    StoppedRuns,
    cancel_started,
    find_started,
)
from coord.workers.steward.chore import Tenure
from coord.workers.timetable.intervals import (
    NO_PIPELINE,
    Cause,
    Interval,
    StartedId,
    last_runs,
    read_fired,
    started_id,
)

ANSWER_S = 10.0
KEPT_MS = 30_000  # the lifetime of a request, in case its program crashes
_RUN = b"request."
_STOP = b"stop."

log = EventLog("schedules")


class RunRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A run to start. `scope` and `prefix` are those of its receipt, below the schedule's place.

    `cancels` is the waiting job that the start must cancel, if any.
    """

    interval: Interval
    overlap: bool
    scope: str
    prefix: str
    cancels: str = ""


class StopRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request to stop a run, by number or as ALL_RUNS. The steward fills in `answer`.

    With `resume`, it instead asks to enqueue these jobs of one run again.
    """

    number: int
    reason: str
    answer: StoppedRuns | None = None
    resume: ResumeKind | None = None


async def request_run(
    job_space: JobSpace,
    snapshot: ScheduleSnapshot,
    interval: Interval,
    *,
    overlap: bool,
    conditions: Sequence[Compare] = (),
    cancels: str = "",
) -> StartedId | None:
    """Let the steward start a run; return its id, or None if the schedule has changed meanwhile.

    Raises:
        Refused: the user may not edit the schedule.
        Unavailable: no steward has answered; nothing was started.
        MaybeDone: the answer is unknown.
    """
    assert snapshot.state is not None
    client = job_space.client
    places = SchedulePlaces(job_space.places)
    name = snapshot.schedule.name
    receipts_prefix = places.receipts_of(name)
    token = secrets.token_hex(16)
    receipts = Receipts.written_by(client) or Receipts.of(
        job_space, receipts_prefix, ("", "run", token), None
    )
    scope, prefix = (
        full_key.removeprefix(receipts_prefix).decode()
        for full_key in (receipts.scope, receipts.prefix)
    )
    key = receipts_prefix + _RUN + token.encode()
    request = RunRequest(interval, overlap, scope, prefix, cancels)
    if cancels:
        await job_space.levels.check(request)
    guards = [*unchanged(places, snapshot), no_new_backfill(places, snapshot), *conditions]
    state = snapshot.state_value or encode_state(snapshot.state)
    if not (
        revision := await _write_request(
            job_space=job_space, name=name, key=key, request=request, state=state, guards=guards
        )
    ):
        return None
    try:
        is_answered = await _wait_for_answer(client, key, revision) is not None
        if not is_answered:
            # Withdraw the request before reading the receipt. The steward's transaction requires
            # the request, so no run can start after we report that none has.
            withdrawal = await client.txn([ops.exists(key)], [ops.delete(key)])
            is_answered = not withdrawal.succeeded
        receipt = only(await client.get(receipts.at(0), prefix=True, limit=1))
    except NotDone as error:
        raise MaybeDone(f"the run was requested, and may still start: {error}") from error
    if receipt is None and not is_answered:
        raise Unavailable("no worker has started the run for this role; nothing was done")
    return None if receipt is None else started_id(created_id(receipt))


async def request_stop(
    job_space: JobSpace, name: str, number: int, reason: str, resume: ResumeKind | None = None
) -> StoppedRuns:
    """Let the steward stop the runs of a schedule, or `resume` the jobs of one.

    Raises:
        Refused: the user may not edit the schedule.
        Unavailable: no steward has answered; one that starts within 30 s still stops them.
    """
    places = SchedulePlaces(job_space.places)
    request = StopRequest(number, reason, resume=resume)
    await job_space.levels.check(request)
    key = places.receipts_of(name) + _STOP + secrets.token_hex(16).encode()
    for _ in range(TRIES_MAX):
        if (state := only(await job_space.client.get(places.state(name)))) is None:
            break
        # The request rewrites the state, and must not overwrite a newer one.
        guard = ops.modified(state.key, "==", state.mod_revision)
        if revision := await _write_request(
            job_space=job_space,
            name=name,
            key=key,
            request=request,
            state=state.value,
            guards=[guard],
        ):
            answered = decode_as(
                await _wait_for_answer(job_space.client, key, revision) or b"", StopRequest
            )
            if answered and answered.answer:
                return answered.answer
            if resume:
                raise MaybeDone("no worker has answered; one that starts soon continues the run")
            raise Unavailable(
                "no worker has stopped the runs for this role; start one, and stop them again"
            )
    raise Contended


async def _write_request(
    job_space: JobSpace,
    name: str,
    key: bytes,
    request: object,
    state: bytes,
    guards: Sequence[Compare],
) -> int:
    """Write a request with proof of edit access; return its revision, or 0 if a guard fails."""
    proof = ops.put(SchedulePlaces(job_space.places).state(name), state)

    async def write() -> int:
        lease = await job_space.leases.lease_for(KEPT_MS)
        put = ops.put(key, msgspec.json.encode(request), lease=lease)
        with as_editor(name):
            reply = await job_space.client.txn(guards, [put, proof])
        return reply.revision if reply.succeeded else 0

    return await job_space.leases.retrying(write)


async def _wait_for_answer(client: JobClient, key: bytes, revision: int) -> bytes | None:
    """Wait for the steward's answer; b"" if it deleted the request, None on a timeout."""
    with suppress(TimeoutError):
        async with (
            asyncio.timeout(ANSWER_S),
            client.watch(key, start_revision=revision + 1) as watch,
        ):
            while not (events := (await next_batch(watch)).events):
                pass
            return events[0].kv.value
    return None


class RunRequestChore:
    """The chore that carries out each `RunRequest` and `StopRequest`."""

    name = "requested runs"

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled."""
        job_space = tenure.job_space
        async with Mirror(tenure.client, SchedulePlaces(tenure.places).receipts) as mirror:
            written_kvs = list(mirror.keys.values())
            while True:
                await _answer_all(tenure, job_space, written_kvs)
                written_kvs = [
                    event.kv for event in await mirror.change() if event.kind is EventKind.PUT
                ]


async def _answer_all(tenure: Tenure, job_space: JobSpace, written_kvs: Sequence[KeyValue]) -> None:
    """Answer the requests among some keys under `receipts`; most stops share one search."""
    runs = list[tuple[str, KeyValue]]()
    stops = list[tuple[str, KeyValue, StopRequest]]()
    for kv in written_kvs:
        owner, _, key_suffix = kv.key.removeprefix(
            SchedulePlaces(job_space.places).receipts
        ).partition(b"/")
        name = owner.decode(errors="replace")
        stop = decode_as(kv.value, StopRequest) if key_suffix.startswith(_STOP) else None
        if key_suffix.startswith(_RUN):
            runs.append((name, kv))
        elif stop and stop.answer is None and await _is_from_editor(job_space, name, kv):
            if stop.resume is None:
                stops.append((name, kv, stop))
            else:
                await _resume(tenure, job_space, name, kv, stop)
    # Stop runs in rounds, because one search takes only one request per schedule.
    while stops:
        batch = {pending_stop[0]: pending_stop for pending_stop in stops}  # one for each schedule
        stops = [
            pending_stop for pending_stop in stops if batch[pending_stop[0]] is not pending_stop
        ]
        stopped = dict.fromkeys(batch, StoppedRuns())
        async for ids_by_name in find_started(
            job_space, {name: request.number for name, _, request in batch.values()}
        ):
            for name, run_ids in ids_by_name.items():
                stopped[name] += await cancel_started(job_space, run_ids, batch[name][2].reason)
        for name, kv, stop in batch.values():
            await _reply(tenure, kv, msgspec.structs.replace(stop, answer=stopped[name]))
    for name, kv in runs:
        try:
            await _start_requested_run(tenure, job_space, name, kv)
        except (*UNREADABLE, Misuse, Refused) as error:
            log.error("a requested run cannot be started", key=kv.key, error=str(error))
        await _reply(tenure, kv, None)


async def _resume(
    tenure: Tenure, job_space: JobSpace, name: str, kv: KeyValue, request: StopRequest
) -> None:
    """Carry out and answer a request with `resume`."""
    for fired in await read_fired(job_space.client, job_space.places, name, request.number - 1):
        if request.resume and fired.number == request.number:
            try:
                await resume_spawned_jobs(job_space, name, fired, request.resume)
            except Refused as error:  # a correction has started since the request
                log.warning("a run cannot be continued", schedule=name, error=str(error))
    await _reply(tenure, kv, msgspec.structs.replace(request, answer=StoppedRuns()))


async def _reply(tenure: Tenure, request: KeyValue, answer: StopRequest | None) -> None:
    """Replace a request with its answer, or delete it if `answer` is None.

    A request that was withdrawn or has expired is not written again.
    """
    step: TxnOp = ops.delete(request.key)
    if answer is not None:
        step = ops.put(request.key, msgspec.json.encode(answer), lease=request.lease)
    reply = ops.txn([ops.exists(request.key)], [step])
    if not (await tenure.client.txn([tenure.guard()], [reply])).succeeded:
        raise NotLeader


async def _is_from_editor(job_space: JobSpace, name: str, request: KeyValue) -> bool:
    """Tell whether a request was written in one transaction with the schedule's state."""
    key = SchedulePlaces(job_space.places).state(name)
    try:
        state = only(await job_space.client.get(key, revision=request.mod_revision))
    except HistoryCompacted:
        state = only(await job_space.client.get(key))
    return state is not None and state.mod_revision == request.mod_revision


async def _start_requested_run(
    tenure: Tenure, job_space: JobSpace, name: str, kv: KeyValue
) -> None:
    """Start the run that a stored request asks for, unless the request is outdated."""
    places = SchedulePlaces(job_space.places)
    request = msgspec.json.decode(kv.value, type=RunRequest)
    snapshot = await read_schedule(job_space.client, places, name)
    if snapshot is None or snapshot.state is None:
        return
    interval = msgspec.structs.replace(request.interval, cause=Cause.RUN)
    retry = (
        await _prepare_requested_retry(job_space, snapshot, interval)
        if interval.continues
        else None
    )
    now_unix_ms = job_space.timer.now_unix_ms()
    run_txn = run_now(
        places, snapshot, now_unix_ms, overlap=request.overlap, interval=interval, retry=retry
    )
    if request.cancels:
        run_txn = await with_cancellation(job_space, name, run_txn, request.cancels)
    purge = await _build_requested_purge(job_space, snapshot, interval) if interval.replaces else []
    # The request must not have been withdrawn, and the state must be the one written with it. A
    # newer backfill might run the same interval.
    guards = [ops.modified(key, "==", kv.mod_revision) for key in (kv.key, places.state(name))]
    guards.append(ops.modified(places.backfill(name), "<", kv.mod_revision))
    guards += conditions_of(purge)
    scope, prefix = (
        places.receipts_of(name) + suffix.encode() for suffix in (request.scope, request.prefix)
    )
    leftover_children = await find_leftover_children(job_space, name, interval)
    children = (
        await replaced_children(job_space, name, interval.due_unix_ms) if leftover_children else []
    )
    stopping = await build_stop_children_txn(job_space, children)
    guards += stopping.compare
    steps = [*run_txn.ops, *stopping.ops, *purge]
    receipt = await Receipts(job_space, scope, prefix).once(
        places.fired_runs(name),
        lambda client: client.txn([tenure.guard(), *guards, *run_txn.compare], steps),
    )
    # A request that comes twice finds the first one's receipt, and has started nothing.
    if receipt is not None and receipt.mod_revision > kv.mod_revision:
        await cancel_leftover_children(job_space, leftover_children)


async def _prepare_requested_retry(
    job_space: JobSpace, snapshot: ScheduleSnapshot, interval: Interval
) -> PreparedRetry:
    await _check_is_last_run(job_space, snapshot, interval, interval.continues)
    return await prepare_continuation(job_space, snapshot.schedule, interval)


async def _build_requested_purge(
    job_space: JobSpace, snapshot: ScheduleSnapshot, interval: Interval
) -> list[TxnOp]:
    await _check_is_last_run(job_space, snapshot, interval, interval.replaces)
    return await build_supersede_ops(job_space, snapshot.schedule.name, interval)


async def _check_is_last_run(
    job_space: JobSpace, snapshot: ScheduleSnapshot, interval: Interval, run_id: str
) -> None:
    """Raise Refused unless the request is for the whole last run of its scheduled time."""
    fired_runs = await read_fired(job_space.client, job_space.places, snapshot.schedule.name)
    last_run = last_runs(fired for fired in fired_runs if fired.job_id != NO_PIPELINE).get(
        interval.due_unix_ms
    )
    if interval.stage or last_run is None or last_run.job_id != run_id:
        raise Refused("a request can only continue the last run of its due time, as a whole")
