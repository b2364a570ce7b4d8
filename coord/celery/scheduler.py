"""Celery beat without a single point of failure: `celery -A shop beat -S coord` on any machines.

The entries of `beat_schedule` become schedules of coord's job framework, named `celery.NAME`. So
`coord schedule` and the console list, edit, pause and run them while beat is running.

Each beat is also a coord worker. The worker that is elected steward enqueues one job for each due
time. A beat runs this job: it sends the task, and records that in the same transaction. If a beat
dies before that, another one runs the job, and the task is still sent once.

A beat removes the schedules of entries that no running beat has. It checks this when it starts, and
within 30 seconds after another beat has stopped. A killed beat counts as running until its lease
has expired.
"""

import logging
import os
import socket
from collections.abc import Mapping
from datetime import timedelta
from functools import partial
from typing import Any

import structlog
from celery import beat

from coord.celery.address import Address, address_of, connection_address, is_coord_url
from coord.celery.batch import send_once
from coord.celery.beat_applications import Application
from coord.celery.beat_entries import (
    EntryStore,
    ask,
    beat_entries,
    report_entry,
    unix_ms,
)
from coord.celery.beat_workers import BeatWorkers
from coord.celery.cluster_connection import ClusterConnection
from coord.celery.keys import Keys
from coord.client import ops
from coord.errors import CoordError
from coord.protocol.requests import TxnOp
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.timer import WallTimer
from coord.workers import App, Context, PoolSettings, Snooze, Worker, WorkerSettings
from coord.workers.schedules.scheduler.beat_queues import STEWARD_SUFFIX
from coord.workers.testing.inline_children import InlineChildPool

SLOTS = 4
HELD_PAUSE = timedelta(seconds=1)
FOREIGN_PAUSE = timedelta(milliseconds=200)
SENT_KEPT_MS = 86_400_000
"""How long it is recorded that a due task was sent."""

log = logging.getLogger(beat.__name__)


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """Beat's scheduler `coord`. It uses the cluster of the broker, or else of the results."""

    def __init__(self, app: Any, *args: Any, lazy: bool = False, **kwargs: Any) -> None:
        self.address = _cluster_address(app)
        self._cluster: ClusterConnection | None = None
        self._workers: BeatWorkers | None = None
        super().__init__(app, *args, lazy=lazy, **kwargs)

    def merge_inplace(self, b: Mapping[str, Any]) -> None:
        """Take the entries of `beat_schedule`, except those that Celery cannot read."""
        readable = {}
        for name, fields in b.items():
            try:
                self.Entry(**dict(fields, name=name, app=self.app))
            except (TypeError, ValueError, AttributeError, OverflowError) as error:
                report_entry(name, error)
            else:
                readable[name] = fields
        super().merge_inplace(readable)

    def setup_schedule(self) -> None:
        """Write the entries of `beat_schedule` and begin to send; in a held space, do so later."""
        super().setup_schedule()
        self._cluster = cluster = ClusterConnection(self.address)
        self._entries = EntryStore(cluster.client, self.address.prefix)
        self._translated = entries = beat_entries(self.schedule.values(), self.address, self.app)
        self._timed_by_celery = {entry.name for entry in entries if entry.is_timed_by_celery}
        self._leases = ExpiryLeases(cluster.client, WallTimer())
        self._workers = cluster.run(self._start_workers(cluster))
        cluster.run(self._workers.until_started())

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Return how many seconds beat may sleep; the worker sends the due tasks meanwhile.

        Raises:
            RuntimeError: the worker has ended.
        """
        if self._cluster is not None and self._workers is not None:
            self._workers.check()
            if self._workers.is_sending:
                self._plan_missed(self._cluster)
        return float(self.max_interval)

    def _plan_missed(self, cluster: ClusterConnection) -> None:
        """Plan entries that Celery times again if no beat was there at their last planned time."""
        for entry in filter(self._is_timed_by_celery, self.schedule.values()):
            name = self._entries.schedule_names[entry.name]
            at_unix_ms = ask(entry, unix_ms()).next_unix_ms
            try:
                cluster.run(self._entries.plan(name, at_unix_ms, only_missed=True))
            except CoordError as error:
                log.warning("beat: cannot set the next run time of %r: %s", entry.name, error)

    def _is_timed_by_celery(self, entry: Any) -> bool:
        return entry.name in self._timed_by_celery

    def close(self) -> None:
        """Stop the worker; other beats continue."""
        super().close()
        cluster = self._cluster
        self._cluster = None
        if cluster is not None:
            if self._workers is not None:
                cluster.run(self._workers.stop())
            cluster.close()

    @property
    def info(self) -> str:
        """A line for the banner of beat."""
        return "    . schedules -> coord schedule list"

    async def _start_workers(self, cluster: ClusterConnection) -> BeatWorkers:
        if not structlog.is_configured():  # beat itself logs the tasks that are sent
            warnings_only = structlog.make_filtering_bound_logger(logging.WARNING)
            structlog.configure(wrapper_class=warnings_only)
        keys = Keys(self.address.prefix)
        new_worker = partial(self._new_worker, cluster)
        return BeatWorkers(cluster.client, keys, self._write_entries, self._recheck, new_worker)

    async def _write_entries(self, connection: str, lease: int) -> None:
        default_queue = self.app.conf.task_default_queue or ""
        tasks = {*self.app.tasks, *(str(entry.task) for entry in self.schedule.values())}
        own_tasks = tuple(sorted(task for task in tasks if not task.startswith("celery.")))
        application = Application(self.app.main or "", default_queue, connection, tasks=own_tasks)
        await self._entries.register(application, self._translated)
        await self._entries.declare(lease, self._names)
        await self._entries.update(self._translated, self._names)

    async def _recheck(self, lease: int) -> None:
        await self._entries.declare(lease, self._names)
        await self._entries.recheck(self._translated, self._names)

    @property
    def _names(self) -> set[str]:
        """The names of all entries, including those that cannot run."""
        return {*self.schedule, *self.app.conf.beat_schedule}

    def _new_worker(self, cluster: ClusterConnection, sends: bool) -> Worker:
        jobs = App()
        queue = self._entries.keys.queue

        @jobs.job(name="celery.send", queue=queue, run_in="thread")
        def send(ctx: Context, entry: str, call: Mapping[str, Any] | None = None) -> None:
            self._send(cluster, ctx, entry, call)

        crew = PoolSettings("coord.celery", SLOTS)
        settings = WorkerSettings(
            f"beat-{socket.gethostname()}-{os.getpid()}{'' if sends else STEWARD_SUFFIX}",
            crew,
            queues=(queue,) if sends else (),
            places=jobs.places,
            only_steward=not sends,
        )
        return Worker(cluster.client, settings, crew=InlineChildPool(crew, WallTimer(), jobs, None))

    def _send(
        self, cluster: ClusterConnection, ctx: Context, name: str, call: Mapping[str, Any] | None
    ) -> None:
        """Send a task if it is due, unless a beat that died later has already sent it."""
        listed = self.schedule.get(name)
        if name not in self._names and name in cluster.run(self._entries.read_declared()):
            raise Snooze(after=FOREIGN_PAUSE)  # only the other beat has its routes and its timing
        answer = None
        is_timed = listed is not None and self._is_timed_by_celery(listed)
        schedule = self._entries.schedule_names.get(name, "")
        if is_timed and cluster.run(self._entries.is_planned(schedule, ctx.tags)):
            answer = ask(listed, cluster.run(self._entries.last_run(name)))
        if answer is None or answer.is_due:
            if call is None:
                entry = self.schedule[name]
            else:
                entry = self.Entry(name=name, app=self.app, **call)
            sent = self.address.prefix + b"beat/sent/" + ctx.id.encode()

            async def record() -> list[TxnOp]:
                lease = await self._leases.lease_for(SENT_KEPT_MS)
                noted = [self._entries.record_run(name)] if is_timed else []
                return [ops.put(sent, lease=lease), *noted]

            log.info("Scheduler: Sending due task %s (%s)", entry.name, entry.task)
            # This beat may have lost its registration, and not know it yet.
            free = [ops.missing(Keys(self.address.prefix).holds, prefix=True)]
            with send_once(cluster, self.address, ops.missing(sent), record, self._leases, free):
                self.apply_async(entry, advance=False)
            if not cluster.run(cluster.client.get(sent)).kvs:
                raise Snooze(after=HELD_PAUSE)
        if answer is not None:
            cluster.run(self._entries.plan(schedule, answer.next_unix_ms))


def _cluster_address(app: Any) -> Address:
    if is_coord_url(app.conf.broker_write_url):
        return connection_address(app.connection_for_write())
    urls = filter(is_coord_url, (app.conf.broker_url, app.conf.result_backend))
    return address_of(next(urls, "coord://"))
