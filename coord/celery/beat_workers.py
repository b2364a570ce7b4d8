"""Runs the coord workers of a beat: one sends due tasks, but only while its space is not held.

Beat registers in its space like a Celery worker. During a hold it still stands for steward, so each
scheduled time becomes a job, which waits until the hold has ended.

While Celery's space is on hold after a restore, beat sends nothing and does not change its
schedules. When the hold ends, each run that became due is sent once, subject to
`beat_cron_starting_deadline` if you set it. `coord worker list` then shows a second entry for this
beat process, with a name ending in `-steward`.

While the job space is on hold, no schedule fires. That period is treated as if no beat process had
been running.

If an entry cannot run, such as an interval below 100 ms, beat logs it and continues with the other
entries.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from coord.celery.admission import Admission
from coord.celery.keys import Keys
from coord.client.client import Client
from coord.client.concurrency.beat import next_beat
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import keep_running
from coord.errors import CoordError
from coord.recipes.errors import SessionLost
from coord.recipes.parts.waits import while_kept
from coord.workers import Worker
from coord.workers.worker.shutdown import Urgency

TTL_MS = 10_000
RECHECK_S = 15.0

log = logging.getLogger("coord.celery")


class BeatWorkers:
    """Begins when it is created, which must be on the loop of the client.

    Args:
        client: sends the requests.
        keys: of beat's space.
        prepare: brings the schedules up to date; awaited with the name of its connection and its
            lease each time before it begins to send.
        recheck: keeps the schedules up to date; awaited with its lease every RECHECK_S while it
            sends, and when it has registered again.
        new_worker: returns a worker that sends tasks if called with True, else a mere steward.
    """

    def __init__(
        self,
        client: Client,
        keys: Keys,
        prepare: Callable[[str, int], Awaitable[None]],
        recheck: Callable[[int], Awaitable[None]],
        new_worker: Callable[[bool], Worker],
    ) -> None:
        self._client = client
        self._keys = keys
        self._prepare = prepare
        self._recheck = recheck
        self._new_worker = new_worker
        self._running: dict[bool, tuple[Worker, asyncio.Task[None]]] = {}
        """By whether they send."""
        self._decided = asyncio.Event()
        self._ended: asyncio.Task[None] | None = None
        self._following = asyncio.create_task(self._follow_holds(), name="celery beat")
        self._following.add_done_callback(self._note_end)

    @property
    def is_sending(self) -> bool:
        """Whether beat may write to its space; any thread may ask."""
        return True in self._running

    async def until_started(self) -> None:
        """Return once the schedules are written, or a hold was found; this survives outages.

        Raises:
            Refused: beat may not register, or not write the schedules.
        """
        await self._decided.wait()
        self.check()

    def check(self) -> None:
        """Raise what has ended a part of it, or else RuntimeError; any thread may call this."""
        if self._ended is not None:
            self._ended.result()
            raise RuntimeError("the worker that sends scheduled tasks has stopped")

    async def stop(self) -> None:
        """End the workers, and leave the space."""
        self._following.cancel()
        await asyncio.wait((self._following,))
        for sends in tuple(self._running):
            await self._end_worker(sends)

    def _note_end(self, task: asyncio.Task[None]) -> None:
        if self._decided.is_set() and not task.cancelled() and (error := task.exception()):
            # Beat sleeps for minutes between its ticks, and only a tick can end it.
            log.error("beat: stopped sending tasks, and exits at its next tick", exc_info=error)
        self._ended = self._ended or task
        self._decided.set()

    async def _follow_holds(self) -> None:
        """Register again after each lost session; the workers go on unless a hold is found."""
        await keep_running(self._follow_in_session)

    async def _follow_in_session(self) -> None:
        async with self._client.session(ttl=TTL_MS / 1000, patient=True) as session:
            name = f"{session.lease:016x}"
            admission = Admission(self._client, self._keys, name.encode(), session.lease)
            obey = partial(self._obey, name, session.lease)
            with suppress(SessionLost):
                await while_kept(
                    session, first_of(admission.run(obey), self._recheck_forever(session.lease))
                )

    async def _recheck_forever(self, lease: int) -> None:
        while True:
            await next_beat(RECHECK_S)
            await self._recheck_if_sending(lease)

    async def _recheck_if_sending(self, lease: int) -> None:
        try:
            if self.is_sending:
                await self._recheck(lease)
        except CoordError as error:
            log.warning("beat: cannot check its entries; will retry later: %s", error)

    async def _obey(self, connection: str, lease: int, is_granted: bool) -> None:
        if is_granted:
            await self._recheck_if_sending(lease)
        if not is_granted and self.is_sending:
            await self._end_worker(True)
        # A mere steward stays after the hold: a gap between two stewards could skip a scheduled
        # time.
        if is_granted not in self._running:
            if is_granted:
                await self._prepare(connection, lease)
            worker = self._new_worker(is_granted)
            task = asyncio.create_task(worker.run(), name="celery beat's worker")
            task.add_done_callback(self._note_end)
            self._running[is_granted] = worker, task
        self._decided.set()

    async def _end_worker(self, sends: bool) -> None:
        worker, task = self._running.pop(sends)
        task.remove_done_callback(self._note_end)
        worker.shutdown.request(Urgency.NOW)
        await asyncio.wait((task,))
