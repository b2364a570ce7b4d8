"""Runs that the steward starts for a user who may edit a schedule, but not write to queues.

The user writes a request, and in the same transaction the unchanged state of the schedule. The
steward acts only while both have that revision. So the request is known to come from an editor of
this schedule, and what it starts is what that editor has seen. It always deletes the request. A run
leaves a receipt, from which the user learns its id.
"""

import asyncio
import secrets

import msgspec

from coord.client import ops
from coord.errors import MaybeDone, Misuse, NotDone, Refused, Unavailable
from coord.process.lazy_log import LazyLog
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.mirror import Mirror
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.interfaces import next_batch, only
from coord.recipes.parts.timer import Timer
from coord.workers.interfaces import JobClient
from coord.workers.jobs.operations.receipts import Receipts, created_id
from coord.workers.jobs.site import Site
from coord.workers.pipelines.retries import PreparedRetry
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.starting.firing import (
    ScheduleSnapshot,
    no_new_backfill,
    read_schedule,
    run_now,
    unchanged,
)
from coord.workers.schedules.starting.repairs import continuing, superseding
from coord.workers.schedules.starting.requested_stops import answer_stops
from coord.workers.schedules.starting.stored_form import encode_state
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
KEPT_MS = 30_000  # then the request of a program that has crashed is gone
_MARK = b"request."

log = LazyLog("schedules")


class RunRequest(msgspec.Struct, frozen=True):
    """A run to start. `scope` and `prefix` are those of its receipt, below the schedule's place."""

    interval: Interval
    overlap: bool
    scope: str
    prefix: str


async def request_run(
    site: Site, known: ScheduleSnapshot, interval: Interval, *, overlap: bool
) -> StartedId | None:
    """Let the steward start a run; return its id, or None if the schedule has changed meanwhile.

    Raises:
        Refused: the user may not edit the schedule.
        Unavailable: no steward has answered; nothing was started.
        MaybeDone: the answer is unknown.
    """
    assert known.state is not None
    client, at, name = site.client, SchedulePlaces(site.places), known.schedule.name
    place, token = at.receipts_of(name), secrets.token_hex(16)
    receipts = Receipts.written_by(client) or Receipts.of(site, place, ("", "run", token), None)
    scope, prefix = (it.removeprefix(place).decode() for it in (receipts.scope, receipts.prefix))
    key, value = place + _MARK + token.encode(), RunRequest(interval, overlap, scope, prefix)
    steps = [
        ops.put(key, msgspec.json.encode(value), lease=await site.leases.lease_for(KEPT_MS)),
        ops.put(at.state(name), known.state_value or encode_state(known.state)),
    ]
    guards = [*unchanged(at, known), no_new_backfill(at, known)]
    if not (sent := await client.txn(guards, steps)).succeeded:
        return None
    try:
        is_answered = await _await_deletion(client, key, sent.revision)
        receipt = only(await client.get(receipts.at(0), prefix=True, limit=1))
    except NotDone as error:
        raise MaybeDone(f"the run was requested, and then: {error}") from error
    if receipt is None and not is_answered:
        raise Unavailable("no worker has started the run for this role; nothing was done")
    return None if receipt is None else started_id(created_id(receipt))


async def _await_deletion(client: JobClient, key: bytes, revision: int) -> bool:
    """Return whether the steward has deleted a request; if not, it is withdrawn."""
    try:
        async with asyncio.timeout(ANSWER_S), client.watch(key, start_revision=revision + 1) as it:
            while not (await next_batch(it)).events:
                pass
    except TimeoutError:
        return not (await client.txn([ops.exists(key)], [ops.delete(key)])).succeeded
    return True


class RunRequestChore:
    """Starts the requested runs, and stops those that are to be stopped."""

    name = "requested runs"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled."""
        site = Site(
            tenure.client, tenure.places, self._timer, ExpiryLeases(tenure.client, self._timer)
        )
        async with Mirror(tenure.client, SchedulePlaces(tenure.places).receipts) as mirror:
            written = list(mirror.keys.values())
            while True:
                await answer_stops(tenure, site, written)
                for kv in written:
                    await _answer(tenure, site, kv)
                written = [it.kv for it in await mirror.change() if it.kind is EventKind.PUT]


async def _answer(tenure: Tenure, site: Site, kv: KeyValue) -> None:
    name, _, rest = kv.key.removeprefix(SchedulePlaces(site.places).receipts).partition(b"/")
    if not rest.startswith(_MARK):
        return
    try:
        await _start(tenure, site, name.decode(), kv)
    except (*UNREADABLE, Misuse, Refused) as error:
        log.error("a requested run cannot be started", key=kv.key, error=str(error))
    if not (await tenure.client.txn([tenure.guard()], [ops.delete(kv.key)])).succeeded:
        raise NotLeader


async def _start(tenure: Tenure, site: Site, name: str, kv: KeyValue) -> None:
    at, request = SchedulePlaces(site.places), msgspec.json.decode(kv.value, type=RunRequest)
    known = await read_schedule(site.client, at, name)
    if known is None or known.state is None:
        return
    interval = msgspec.structs.replace(request.interval, cause=Cause.RUN)
    retry = await _continued(site, known, interval) if interval.continues else None
    now_unix_ms = site.timer.now_unix_ms()
    move = run_now(at, known, now_unix_ms, overlap=request.overlap, fire=interval, retry=retry)
    purge = await _superseded(site, known, interval) if interval.replaces else []
    proof = [ops.modified(key, "==", kv.mod_revision) for key in (kv.key, at.state(name))]
    proof.append(ops.modified(at.backfill(name), "<", kv.mod_revision))
    scope, prefix = (at.receipts_of(name) + it.encode() for it in (request.scope, request.prefix))
    await Receipts(site, scope, prefix).once(
        at.firings(name),
        lambda client: client.txn([tenure.guard(), *proof, *move.compare], [*move.ops, *purge]),
    )


async def _continued(site: Site, known: ScheduleSnapshot, interval: Interval) -> PreparedRetry:
    await _check_last(site, known, interval, interval.continues)
    return await continuing(site, known.schedule, interval)


async def _superseded(site: Site, known: ScheduleSnapshot, interval: Interval) -> list[TxnOp]:
    await _check_last(site, known, interval, interval.replaces)
    return await superseding(site, interval.replaces)


async def _check_last(site: Site, known: ScheduleSnapshot, interval: Interval, run: str) -> None:
    """Refuse a request that names another run than the last of its due time of this schedule."""
    firings = await read_fired(site.client, site.places, known.schedule.name)
    last = last_runs(it for it in firings if it.job_id != NO_PIPELINE).get(interval.due_unix_ms)
    if interval.stage or last is None or last.job_id != run:
        raise Refused("a request can only continue the last run of its due time, as a whole")
