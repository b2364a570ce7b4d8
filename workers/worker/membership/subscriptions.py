"""Stores the application's event subscriptions, and mirrors all those of the space."""

from collections.abc import Callable
from typing import Self

from coord.client.concurrency.beat import next_beat
from coord.client.concurrency.tasks import first_of
from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.workers.child_protocol import Loaded
from coord.workers.events.subscription import Subscription, decode_subscription, subscribe_ops
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.events import EventType
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker.membership.deleted_handlers import DeletedHandlers
from coord.workers.worker.running.job_requests import Requests

# During a deploy, two releases may overwrite each other's subscription; the one that stays wins.
RESTORE_S = 10.0

log = EventLog("workers")


class Subscriptions(Requests):
    """A mirror of all subscriptions. Entering it first stores the application's own."""

    def __init__(self, job_space: JobSpace, loaded: Callable[[], Loaded]) -> None:
        super().__init__(job_space.client, job_space.places.subscriptions)
        self._client = job_space.client
        self._places = job_space.places
        self._loaded = loaded
        self._deleted = DeletedHandlers(job_space, loaded)
        self._stored: dict[str, Subscription] = {}

    async def __aenter__(self) -> Self:
        await self._store_declared()
        await super().__aenter__()
        self._refresh_stored()
        return self

    def wants_success(self, function: str) -> bool:
        """Tell whether any handler subscribes to the successes of a job function."""
        if not self._stored or function in self._stored:
            return False
        return any(
            subscription.matches(EventType.JOB_DONE, function)
            for subscription in self._stored.values()
        )

    async def run(self) -> None:
        """Watch all subscriptions, and restore the application's own, until cancelled."""
        await first_of(self._follow(), self._restore_periodically())

    async def _follow(self) -> None:
        while True:
            await self._wait_for_changes()
            self._refresh_stored()

    async def _restore_periodically(self) -> None:
        while True:
            try:
                await self._store_declared()
                with if_permitted():
                    await self._deleted.check(self._stored)
            except (Unavailable, MaybeDone) as error:
                log.warning("cannot store a subscription", error=str(error))
            await next_beat(RESTORE_S)

    async def _store_declared(self) -> None:
        """Write each declared subscription that differs from the stored one."""
        for subscription in self._loaded().subscriptions:
            if self._stored.get(subscription.handler) != subscription:
                await self._client.txn(success=subscribe_ops(self._places, subscription))

    def _refresh_stored(self) -> None:
        subscriptions = map(decode_subscription, self.requests.keys.values())
        self._stored = {
            subscription.handler: subscription
            for subscription in subscriptions
            if subscription is not None
        }
