"""`coord worker start --until-empty`: end a worker that has nothing left to do."""

import asyncio
from collections.abc import Callable, Sequence

from coord import aio
from coord.client import ops
from coord.client.retrying import pause_before_retry
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.protocol.requests import RangeReply
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.queue_patterns import (
    UNDER_WAY,
    is_pattern,
    is_served,
    queues_with_jobs,
)
from coord.workers.service.worker_relay import WorkerRelay
from coord.workers.worker.settings import QUEUES_MAX
from coord.workers.worker.shutdown import Shutdown, Urgency

log = EventLog("workers")


async def end_when_empty(
    client: aio.Client,
    places: Places,
    queues: Sequence[str],
    shutdown: Shutdown,
    relays: Sequence[WorkerRelay] = (),
    excluded: Sequence[str] = (),
    deferred: Callable[[], bytes] = bytes,
    has_registered: asyncio.Event | None = None,
) -> None:
    """Let a worker drain as soon as no job of some queues is ready, running or behind a limit.

    It also waits for the key that `deferred` returns, if any; see `Worker.deferred_key`.
    Even with empty queues, the worker registers first. Commands then know its functions, and
    refuse plain arguments if it requires encryption.

    Raises:
        ClickException: one of the relays, whose outboxes must be empty too, has failed.
    """
    try:
        if has_registered is not None:
            await has_registered.wait()
        await _until_empty(client, places, queues, excluded, deferred)
        while sum([await relay.run_once() for relay in relays]):
            await _until_empty(client, places, queues, excluded, deferred)
    finally:
        shutdown.request(Urgency.DRAIN)


async def _until_empty(
    client: aio.Client,
    places: Places,
    queues: Sequence[str],
    excluded: Sequence[str],
    deferred: Callable[[], bytes],
) -> None:
    named = [queue for queue in queues if not is_pattern(queue)]
    patterns = [queue for queue in queues if is_pattern(queue)]
    matches: list[str] = []
    while True:
        keys = (
            places.queue(queue).prefix + part for queue in named + matches for part in UNDER_WAY
        )
        reads = [ops.get(key, prefix=True, limit=1, keys_only=True) for key in keys]
        if due_key := deferred():
            reads.append(ops.get(due_key, keys_only=True))
        try:
            reply = await client.txn(success=reads)
            waiting = [
                kv.key
                for op_reply in reply.replies
                if isinstance(op_reply, RangeReply)
                for kv in op_reply.kvs
            ]
            if not waiting:
                # At one revision, because a job can enqueue into a queue that was searched already.
                busy_queues = await queues_with_jobs(client, places, patterns, reply.revision)
                served = [queue for queue in busy_queues if is_served(queues, excluded, queue)]
                if (matches := served[:QUEUES_MAX]) or deferred() != due_key:
                    continue
                return
            # The queues cannot be empty before this one key is gone.
            async with await client.watch(
                waiting[-1], no_put=True, start_revision=reply.revision + 1
            ) as watch:
                await anext(watch)
        except CoordError as error:
            log.warning("cannot count the jobs", error=str(error))
            await pause_before_retry(error)
