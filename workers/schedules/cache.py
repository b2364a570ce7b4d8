"""The steward's copy of all schedules, kept up to date by watches and by its own steps.

It may be slightly behind the store. That does no harm, because each step requires that its data is
unchanged; after a refused step, the data is read again.
"""

import asyncio
from collections.abc import Callable

import structlog
from attrs import evolve

from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.waiting import first_of
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.firing import Known
from coord.workers.schedules.places import SchedulePlaces
from coord.workers.schedules.reading import standing_job
from coord.workers.schedules.values import Overlap

YIELD_EVERY = 256  # schedules added before other tasks get a turn

log = structlog.get_logger("schedules")


class ScheduleCache:
    """All schedules, their unfinished jobs, and the last known data of each."""

    def __init__(
        self, client: KeyStore, places: SchedulePlaces, look: Callable[[str], None]
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: the client for the watches.
            places: the keys of schedules.
            look: called with the name of each schedule to check: it is new, was edited, or
                something it may wait for has happened.
        """
        self._client = client
        self._places = places
        self._look = look
        self._queues: dict[str, str] = {}
        self._waiting: set[str] = set()
        self._known: dict[str, Known] = {}
        self._standing: dict[str, str] = {}

    async def follow(self) -> None:
        """Read all schedules and follow their changes, until cancelled.

        Raises:
            Unavailable: the cluster cannot be reached.
        """
        client, places = self._client, self._places
        async with (
            Mirror(client, places.standings) as standings,
            Mirror(client, places.backfills) as backfills,
            Mirror(client, places.specs) as specs,
        ):
            for kv in standings.keys.values():
                self._stands(kv)
            for number, kv in enumerate(list(specs.keys.values()), 1):
                self._take_spec(kv)
                if number % YIELD_EVERY == 0:
                    await asyncio.sleep(0)
            await first_of(
                _follow(standings, self._take_standing),
                _follow(backfills, self._take_backfill),
                _follow(specs, self._take_spec_event),
            )

    def queue_of(self, name: str) -> str | None:
        """Return the queue of a schedule; None if there is no such schedule."""
        return self._queues.get(name)

    def recall(self, name: str) -> Known | None:
        """Return the known data of a schedule; None if it must be read."""
        known = self._known.get(name)
        return None if known is None else evolve(known, standing=self._standing.get(name))

    def remember(self, known: Known) -> None:
        """Store the data of a schedule until it changes or `forget` is called."""
        name = known.schedule.name
        if name in self._queues:
            self._queues[name] = known.schedule.queue
            self._known[name] = known

    def forget(self, name: str) -> bool:
        """Delete the data of a schedule, so that it is read again; return whether there was any."""
        return self._known.pop(name, None) is not None

    def _take_spec_event(self, event: Event) -> None:
        if event.kind is EventKind.PUT:
            self._take_spec(event.kv)
        else:
            self._drop(self._name(event.kv, self._places.specs))

    def _take_spec(self, kv: KeyValue) -> None:
        name = self._name(kv, self._places.specs)
        self._drop(name)
        schedule = decode_schedule(kv.value)
        if schedule is None or schedule.name != name:
            log.error("invalid schedule in the store", key=kv.key)
            return
        self._queues[name] = schedule.queue
        if schedule.overlap in (Overlap.QUEUE, Overlap.CANCEL_OLD):
            self._waiting.add(name)
        self._look(name)

    def _drop(self, name: str) -> None:
        self._queues.pop(name, None)
        self._known.pop(name, None)
        self._waiting.discard(name)

    def _take_backfill(self, event: Event) -> None:
        name = self._name(event.kv, self._places.backfills)
        self.forget(name)
        if event.kind is EventKind.PUT and name in self._queues:
            self._look(name)

    def _take_standing(self, event: Event) -> None:
        if event.kind is EventKind.PUT:
            self._stands(event.kv)
            return
        name = self._standing_name(event.kv)
        gone = standing_job(self._places, name, event.kv)
        if self._standing.get(name) == gone:
            self._standing.pop(name, None)
        if name in self._waiting:
            self._look(name)

    def _stands(self, kv: KeyValue) -> None:
        name = self._standing_name(kv)
        job_id = standing_job(self._places, name, kv)
        if job_id is not None:
            self._standing[name] = job_id

    def _standing_name(self, kv: KeyValue) -> str:
        return self._name(kv, self._places.standings).rpartition("/")[0]

    def _name(self, kv: KeyValue, prefix: bytes) -> str:
        return kv.key.removeprefix(prefix).decode(errors="replace")


async def _follow(mirror: Mirror, take: Callable[[Event], None]) -> None:
    while True:
        for event in await mirror.change():
            take(event)
