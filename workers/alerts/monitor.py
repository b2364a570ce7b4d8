"""Checks a job space repeatedly, and tells each receiver what has changed."""

import asyncio
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from pathlib import Path
from typing import NoReturn

from attrs import evolve, field, frozen

from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.workers.alerts.changes import Change, find_changes, find_open_alerts, mark_sent
from coord.workers.alerts.check import Check, run_check
from coord.workers.alerts.debounce import Debouncer, Streaks
from coord.workers.alerts.election import SenderElection
from coord.workers.alerts.message import Origin
from coord.workers.alerts.receivers.base import Receiver
from coord.workers.alerts.record_store import RecordStore
from coord.workers.alerts.records import Updates
from coord.workers.alerts.sender import Sender
from coord.workers.alerts.series import combine_series
from coord.workers.alerts.tracking import find_new_kinds, find_unexplained, follow, track
from coord.workers.events.webhook import Webhook
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore

BUSY_SHARE_MAX = 0.25  # checks of a very large space become less frequent

log = EventLog("alerts")


@frozen
class MonitorSettings:
    """The options of `coord alerts`."""

    origin: Origin = field(factory=Origin)
    interval_ms: int = 30_000
    delay_ms: int = 120_000
    with_approvals: bool = True
    heartbeat: Webhook | None = None
    state_dir: Path | None = None


class Monitor:
    """One process that sends alerts. Its state survives the loss of its connection."""

    def __init__(
        self, places: Places, receivers: Sequence[Receiver], settings: MonitorSettings
    ) -> None:
        self._settings = settings
        self._channels = [_Channel(places, receiver, settings) for receiver in receivers]
        self._period_s = settings.interval_ms / 1000  # from the last check to the next one

    async def run(self, connect: Callable[[], AbstractAsyncContextManager[JobStore]]) -> NoReturn:
        """Check and notify until cancelled."""
        while True:
            # After a failure, a new client is used: the old one would reject a restored cluster.
            async with connect() as store:
                try:
                    next_check_s = await self._run_until_outage(store)
                finally:
                    await self.resign()
            await asyncio.sleep(next_check_s - asyncio.get_running_loop().time())

    async def notify(self, store: JobStore, check: Check) -> None:
        """Send what is due. Failures are logged, and the next call tries again."""
        results = await asyncio.gather(
            *(channel.notify(store, check) for channel in self._channels)
        )
        if self._settings.heartbeat is not None and all(results):
            try:
                await asyncio.to_thread(self._settings.heartbeat.ping)
            except ConnectionError as error:
                log.warning("cannot send the heartbeat", error=str(error))

    async def resign(self) -> None:
        """Let other processes take over all receivers."""
        await asyncio.gather(*(channel.election.resign() for channel in self._channels))

    async def _run_until_outage(self, store: JobStore) -> float:
        """Check until the store does not answer, and return the loop's time for the next check."""
        now_s = asyncio.get_running_loop().time
        interval_s = self._settings.interval_ms / 1000
        while True:
            started_s = now_s()
            check = await run_check(store, with_approvals=self._settings.with_approvals)
            check = evolve(check, intervals=round(self._period_s / interval_s))
            # A check that only waits for its timeouts is no load on the cluster.
            busy_share = BUSY_SHARE_MAX if check.is_complete else 1
            self._period_s = max(interval_s, (now_s() - started_s) / busy_share)
            notifying = asyncio.create_task(self.notify(store, check))
            try:
                await asyncio.shield(notifying)
            except asyncio.CancelledError:
                await notifying  # the next process would repeat a message that was not recorded
                raise
            if not check.is_complete:
                return started_s + self._period_s
            await asyncio.sleep(started_s + self._period_s - now_s())


class _Channel:
    """One receiver. Each has its own records, so that its outage does not affect the others."""

    def __init__(self, places: Places, receiver: Receiver, settings: MonitorSettings) -> None:
        self.election = SenderElection(places, receiver.id)
        self._record_store = RecordStore(places, receiver.id, settings.state_dir)
        self._sender = Sender(receiver, settings.origin)
        checks = 1 + math.ceil(settings.delay_ms / settings.interval_ms)
        self._debouncer = Debouncer(checks)
        self._unexplained = Streaks(checks)
        self._new_kinds = Streaks(checks)
        self._has_failed = False

    async def notify(self, store: JobStore, check: Check) -> bool:
        """Process one check. Return False while a message is due that this process failed to send.

        That lasts while another process has its turn, so heartbeats stop if all of them fail.
        """
        may_send = await self._synchronize(store) if check.is_complete else True
        now_unix_ms = store.job_space.timer.now_unix_ms()
        records = self._record_store.records
        known = {name: record.alert for name, record in records.items()}
        active = {name: alert for name, alert in known.items() if not records[name].has_ended}
        acknowledged = {alert.about for alert in check.alerts.values() if alert.is_acknowledged}
        check = evolve(check, alerts=combine_series(check, known))
        begun, ended = self._debouncer.observe(check, active)
        unexplained = self._unexplained.observe(
            check, find_unexplained(records, check.alerts, acknowledged, now_unix_ms)
        )
        new_kinds = self._new_kinds.observe(check, find_new_kinds(records, check.alerts))
        if may_send:
            self._record_store.update(track(records, check.alerts, begun, ended))
            absent = self._debouncer.absent
            self._record_store.update(
                follow(
                    self._record_store.records,
                    check.alerts,
                    absent,
                    unexplained,
                    new_kinds,
                    now_unix_ms,
                )
            )
        changes = find_changes(self._record_store.records, check.alerts, now_unix_ms)
        if may_send:
            await self._record(
                store, check, self._sender.name_incidents(self._record_store.records, changes)
            )
        if not changes:
            self._has_failed = False
        elif may_send:
            self._has_failed = not await self._deliver(store, check, changes, now_unix_ms)
        return not self._has_failed

    async def _synchronize(self, store: JobStore) -> bool:
        """Exchange records with the store, and tell whether this process may send."""
        is_sender = True  # if no sender can be elected, duplicates are better than silence
        with _logging_store_errors():
            is_sender = await self.election.elect(store.client)
        with _logging_store_errors():
            await self._record_store.load(store.client)
            await self._record_store.save(store.client)
        await self._record_store.save_locally()
        return is_sender

    async def _deliver(
        self, store: JobStore, check: Check, changes: Sequence[Change], now_unix_ms: int
    ) -> bool:
        """Send and record changes. Return False if sending fails."""
        records = self._record_store.records
        open_alerts = find_open_alerts(records, check.alerts)
        try:
            async for sent in self._sender.send(changes, open_alerts, records):
                updates = mark_sent(self._record_store.records, check.alerts, sent, now_unix_ms)
                await self._record(store, check, updates)
        except ConnectionError as error:
            log.warning("cannot send a message; will try again", error=str(error))
            await self.election.resign()  # another machine may be able to reach the receiver
            return False
        return True

    async def _record(self, store: JobStore, check: Check, updates: Updates) -> None:
        """Apply updates to the records, and save all that are unsaved in the cluster or locally."""
        self._record_store.update(updates)
        if check.is_complete:
            with _logging_store_errors():
                await self._record_store.save(store.client)
        await self._record_store.save_locally()


@contextmanager
def _logging_store_errors() -> Iterator[None]:
    try:
        yield
    except CoordError as error:
        log.warning("cannot share the state of alerts, so messages may repeat", error=str(error))
