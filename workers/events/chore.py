"""The chore for logged events: one transaction deletes an event and enqueues its handlers' jobs."""

from collections.abc import Mapping, Sequence

import msgspec

from coord.client import ops
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.events.subscription import Subscription, read_subscriptions
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.enqueue import build_enqueue_txn, limited
from coord.workers.steward.chore import LONG_AGO, EarliestDueWatch, Tenure, commit_txns

PAGE_EVENTS = 512

log = EventLog("steward")


class EventChore:
    """Dispatches events, oldest first."""

    name = "events"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Dispatch events until cancelled."""
        watch = EarliestDueWatch(tenure.client, tenure.places.events, lambda _: LONG_AGO)
        await watch.run(lambda: self._dispatch_forever(tenure, watch))

    async def _dispatch_forever(self, tenure: Tenure, watch: EarliestDueWatch) -> None:
        while True:
            # Clear before reading, so that an event logged after the read interrupts the sleep.
            watch.clear()
            page = await tenure.client.get(tenure.places.events, prefix=True, limit=PAGE_EVENTS)
            if page.kvs:
                await self._dispatch(tenure, page.kvs)
            else:
                await watch.sleep(None, self._timer)

    async def _dispatch(self, tenure: Tenure, events: Sequence[KeyValue]) -> None:
        """Replace each event with its handlers' jobs, atomically per event."""
        places = tenure.places
        now_unix_ms = self._timer.now_unix_ms()
        # Read the subscriptions after the events. Otherwise an event could be deleted without
        # reaching a handler that subscribed between the reads.
        subscriptions = await read_subscriptions(tenure.client, places)
        queues = sorted({subscription.queue for subscription in subscriptions.values()})
        limits = await read_keys(tenure.client, [places.queue(queue).limit for queue in queues])
        has_limit = dict(zip(queues, limits, strict=True))
        txns = []
        for kv in events:
            # The condition prevents a second delivery if the event has already been dispatched.
            compare = [ops.exists(kv.key)]
            txn_ops: list[TxnOp] = [ops.delete(kv.key)]
            for new_job in _build_handler_jobs(places.events, kv, subscriptions, now_unix_ms):
                enqueue_txn = build_enqueue_txn(
                    places, limited(new_job) if has_limit[new_job.queue] else new_job, now_unix_ms
                )
                compare += enqueue_txn.compare
                txn_ops += enqueue_txn.ops
            txns.append(PendingTxn(tuple(compare), tuple(txn_ops)))
        await commit_txns(tenure, txns)


def _build_handler_jobs(
    log_prefix: bytes, kv: KeyValue, subscriptions: Mapping[str, Subscription], now_unix_ms: int
) -> list[NewJob]:
    """Return one job for each handler of a logged event; none if the event is invalid."""
    try:
        event = msgspec.json.decode(kv.value, type=LifecycleEvent)
    except UNREADABLE as error:
        log.error("deleting an invalid event", key=kv.key, value=kv.value[:1000], error=str(error))
        return []
    if event.type.startswith("job.") and event.name in subscriptions:
        return []  # the end of each delivery would cause the next one
    event_id = kv.key.removeprefix(log_prefix).decode(errors="replace")
    queue, is_restricted, _ = event_id.partition(":")
    is_allowed_for_queue = event.type is EventType.JOB_CANCELLED and event.subject.startswith(
        f"{queue}:"
    )
    if is_restricted and not is_allowed_for_queue:
        log.error(
            "deleting an event that a user restricted to one queue is not allowed to create",
            key=kv.key,
        )
        return []
    event = msgspec.structs.replace(event, id=event_id)
    return [
        subscription.delivery(event, now_unix_ms)
        for subscription in subscriptions.values()
        if subscription.matches(event.type, event.name)
    ]
