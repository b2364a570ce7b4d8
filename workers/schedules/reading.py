"""Reads schedules with all data needed to decide about them, at one revision."""

from collections.abc import Mapping

import structlog
from attrs import evolve

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.model.job import JobId
from coord.workers.pipelines.places import is_pipeline_id
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.codec import decode
from coord.workers.schedules.firing import Known
from coord.workers.schedules.places import SchedulePlaces
from coord.workers.schedules.values import Backfill, StartedId, State

SCHEDULES_MAX = 200  # per read; each needs five operations, and a transaction has at most 1024

log = structlog.get_logger("schedules")


async def read_schedules(
    client: KeyStore, places: SchedulePlaces, queues: Mapping[str, str]
) -> dict[str, Known]:
    """Read schedules.

    Args:
        client: connection to the store.
        places: the keys of schedules.
        queues: the presumed queue of each schedule, by name; at most `SCHEDULES_MAX`.

    Returns:
        The schedules by name, without those that are missing, unreadable or have another queue.
    """
    assert len(queues) <= SCHEDULES_MAX
    reads: list[TxnOp] = []
    for name, queue in queues.items():
        reads += [
            ops.get(places.spec(name)),
            ops.get(places.state(name)),
            ops.get(places.standing(name), prefix=True, limit=1),
            ops.get(places.backfill(name)),
            ops.get(places.space.queue(queue).limit, count_only=True),
        ]
    answers = iter((await client.txn(success=reads)).replies)
    found: dict[str, Known] = {}
    for name, queue in queues.items():
        spec, state, standing, backfill, limit = (_read(next(answers)) for _ in range(5))
        known = _known(places, name, only(spec), only(state), only(standing), only(backfill))
        if known is not None and known.schedule.queue == queue:
            found[name] = evolve(known, queue_limited=limit.count > 0)
    return found


async def read_schedule(client: KeyStore, places: SchedulePlaces, name: str) -> Known | None:
    """Read one schedule; None if there is none of this name."""
    while True:
        spec = only(await client.get(places.spec(name)))
        schedule = None if spec is None else decode_schedule(spec.value)
        if schedule is None or schedule.name != name:
            return None
        found = await read_schedules(client, places, {name: schedule.queue})
        if name in found:
            return found[name]
        # It was removed or has another queue by now.


def started_id(text: str) -> StartedId:
    """Return the id of what a schedule has started.

    Raises:
        Misuse: the text is the id of neither a job nor a pipeline.
    """
    return text if is_pipeline_id(text) else JobId.parse(text)


def standing_job(places: SchedulePlaces, name: str, kv: KeyValue) -> StartedId | None:
    """Return the job or pipeline in a key under `places.standing(name)`."""
    try:
        return started_id(kv.key.removeprefix(places.standing(name)).decode())
    except (CoordError, UnicodeDecodeError):
        return None


def _known(
    places: SchedulePlaces,
    name: str,
    spec: KeyValue | None,
    state: KeyValue | None,
    standing: KeyValue | None,
    backfill: KeyValue | None,
) -> Known | None:
    if spec is None:
        return None
    schedule = decode_schedule(spec.value)
    if schedule is None or schedule.name != name:
        log.error("invalid schedule in the store", name=name)
        return None
    return Known(
        schedule,
        spec.mod_revision,
        None if state is None else decode(state.value, State),
        None if state is None else state.value,
        None if standing is None else standing_job(places, name, standing),
        None if backfill is None else decode(backfill.value, Backfill),
        0 if backfill is None else backfill.mod_revision,
    )


def _read(answer: object) -> RangeReply:
    assert isinstance(answer, RangeReply), answer
    return answer
