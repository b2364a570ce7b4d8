"""Runs that the steward stops for a user who may edit a schedule, but not write to queues.

The user writes a request, and in the same transaction the unchanged state of the schedule, which
shows that it comes from an editor. The steward replaces the request with its answer.
"""

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.errors import HistoryCompacted, Unavailable
from coord.protocol.model import KeyValue
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import next_batch, only
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.site import TRIES_MAX, Site
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.starting.unended import StoppedRuns, cancel_started, find_started
from coord.workers.steward.chore import Tenure

ANSWER_S = 10.0
KEPT_MS = 30_000
_MARK = b"stop."


class StopRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The run to stop, by its number or as ALL_RUNS; and later what the steward has done."""

    number: int
    reason: str
    answer: StoppedRuns | None = None


async def request_stop(site: Site, name: str, number: int, reason: str) -> StoppedRuns:
    """Let the steward stop the runs of a schedule.

    Raises:
        Refused: the user may not edit the schedule.
        Unavailable: no steward has answered; one that starts within 30 s still stops them.
    """
    key = SchedulePlaces(site.places).receipts_of(name) + _MARK + secrets.token_hex(16).encode()
    revision = await _send(site, name, key, StopRequest(number, reason))
    with suppress(TimeoutError):
        async with (
            asyncio.timeout(ANSWER_S),
            site.client.watch(key, start_revision=revision + 1) as it,
        ):
            while not (events := (await next_batch(it)).events):
                pass
            answered = decode_as(events[0].kv.value, StopRequest)
            if answered and answered.answer:
                return answered.answer
    raise Unavailable(
        "no worker has stopped the runs for this role; start one, and stop them again"
    )


async def _send(site: Site, name: str, key: bytes, request: StopRequest) -> int:
    state = SchedulePlaces(site.places).state(name)
    for _ in range(TRIES_MAX):
        if (kept := only(await site.client.get(state))) is None:
            break
        put = ops.put(key, msgspec.json.encode(request), lease=await site.leases.lease_for(KEPT_MS))
        unchanged = ops.modified(state, "==", kept.mod_revision)
        if (
            sent := await site.client.txn([unchanged], [put, ops.put(state, kept.value)])
        ).succeeded:
            return sent.revision
    raise Contended


async def answer_stops(tenure: Tenure, site: Site, written: Sequence[KeyValue]) -> None:
    """Answer the requests among some keys under `receipts`; most share one search of the queues."""
    at, waiting = SchedulePlaces(site.places), list[tuple[str, KeyValue, StopRequest]]()
    for kv in written:
        name, _, rest = kv.key.removeprefix(at.receipts).decode(errors="replace").partition("/")
        request = decode_as(kv.value, StopRequest) if rest.startswith(_MARK.decode()) else None
        if request and request.answer is None and await _is_an_editors(site, name, kv):
            waiting.append((name, kv, request))
    while waiting:
        turn = {each[0]: each for each in waiting}  # one for each schedule
        waiting = [each for each in waiting if turn[each[0]] is not each]
        stopped = dict.fromkeys(turn, StoppedRuns())
        async for found in find_started(site, {name: it.number for name, _, it in turn.values()}):
            for name, started in found.items():
                stopped[name] += await cancel_started(site, started, turn[name][2].reason)
        for name, kv, request in turn.values():
            answer = msgspec.json.encode(msgspec.structs.replace(request, answer=stopped[name]))
            put = ops.put(kv.key, answer, lease=kv.lease)
            await tenure.client.txn([tenure.guard(), ops.exists(kv.key)], [put])


async def _is_an_editors(site: Site, name: str, request: KeyValue) -> bool:
    key = SchedulePlaces(site.places).state(name)
    try:
        state = only(await site.client.get(key, revision=request.mod_revision))
    except HistoryCompacted:
        state = only(await site.client.get(key))
    return state is not None and state.mod_revision == request.mod_revision
