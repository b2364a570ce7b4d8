"""A worker: claims jobs, lets its child processes run them, and records the results.

When its session is lost, the cluster has returned its jobs to the queue, and the worker starts
again with a new session, which claims those again that nobody has taken. This process never runs
job functions; child processes do.
"""

import asyncio
import contextlib
import os
import random
import socket
from collections.abc import Coroutine, Iterable
from typing import Any

from attrs import evolve

from coord.client.concurrency.tasks import unless
from coord.client.retrying import RETRY_S
from coord.errors import ErrorCode, MaybeDone, Refused, Unavailable
from coord.process.event_log import EventLog
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.liveness import liveness_session
from coord.recipes.parts.timer import SteadyTimer, Timer, WallTimer
from coord.version import VERSION
from coord.workers.doctor.relays import expect_relays
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.queue_patterns import is_pattern
from coord.workers.jobs.store import JobStore
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.held_job import Draw
from coord.workers.worker.job_features import import_job_features
from coord.workers.worker.membership.chores import import_chores
from coord.workers.worker.membership.clock_check import ClockCheck
from coord.workers.worker.membership.registration import Registration
from coord.workers.worker.queue_slots import describe_capacity
from coord.workers.worker.session import WorkerSession
from coord.workers.worker.settings import PLACES_OF_APP, WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker.telemetry import WorkerCounters
from coord.workers.worker_registry import (
    JOBS_LISTED_MAX,
    CurrentJob,
    WorkerCommand,
    WorkerEntry,
    read_live_workers,
)
lazy from coord.workers.declarations.seals import require_seals_if_new

RANDOM: Draw = random.SystemRandom().random

log = EventLog("workers")


class Worker:
    """Runs jobs until told to stop.

    Call `await worker.run()`, and cancel its task to stop the worker. That interrupts its running
    jobs, which return to their queues when its lease ends.
    Unlike `coord worker start`, it relays no outbox; run a `Relay` alongside it.
    """

    _imports_chores_first = True

    def __init__(
        self,
        client: JobClient,
        settings: WorkerSettings,
        timer: Timer | None = None,
        *,
        crew: ChildPool | None = None,
        draw: Draw = RANDOM,
    ) -> None:
        """Create a worker, without sending requests or starting processes.

        Args:
            client: connection to the store.
            settings: the settings of the worker.
            timer: another clock, for tests.
            crew: its pool of children, which may have been started; None for a new one.
            draw: returns random numbers from 0 to 1, for the wait before a retry.
        """
        if self._imports_chores_first:
            import_chores()
            import_job_features()
        self._client = client
        self._settings = settings
        steady = SteadyTimer()
        self._timer = timer or steady
        self._pool = crew or ChildPool(settings.crew, self._timer, RunTimes())
        self._pool.use_timer(self._timer)
        self._pool.stopper.cleanup_s = settings.cleanup_s
        self._pace = self._pool.pace
        self._draw = draw
        self._host = socket.gethostname()
        self._started_unix_ms = self._timer.now_unix_ms()
        self._clock = ClockCheck(client, timer or WallTimer(), steady)
        self._session: WorkerSession | None = None
        self._registration: Registration | None = None
        self._lease = 0
        """The lease of the last session, until it has surely ended in the cluster, too."""
        self._unserved_functions: dict[str, str] = {}
        """The job functions whose queue this worker does not serve, with that queue."""
        self._needs_relay_notice = crew is None  # a caller with a pool manages the relays
        self.has_registered = asyncio.Event()
        """Set once the worker has published its functions, and what its application requires."""
        self.shutdown = Shutdown()
        self.tally = WorkerCounters()
        self._statistics = StatisticsWriter(client, self._timer, self.entry)

    @property
    def places(self) -> Places:
        """The key layout of the worker's space; final once the application is loaded."""
        return self._settings.places

    @property
    def pids(self) -> tuple[int, ...]:
        """The process IDs of the worker's children."""
        return self._pool.pids

    @property
    def has_session(self) -> bool:
        """Whether the worker has a session, as far as it knows."""
        session = self._session  # read only once, because other threads call this
        return session is not None and not session.is_in_doubt

    @property
    def fault(self) -> str:
        """Why the worker cannot run jobs; "" if it can."""
        return self._pool.fault

    @property
    def is_steward(self) -> bool:
        """Whether this worker is the steward."""
        session = self._session  # read only once, because other threads call this
        return session is not None and session.is_steward

    @property
    def running_count(self) -> int:
        """The number of held jobs that have started."""
        session = self._session
        return 0 if session is None else sum(job.started_unix_ms > 0 for job in session.held)

    @property
    def deferred_key(self) -> bytes:
        """A key that exists while jobs are `later` only because they could not be isolated here."""
        return b"" if self._session is None else self._session.deferred_key

    def entry(self) -> WorkerEntry:
        """Return the current registry entry of this worker."""
        settings = self._settings
        counters = self.tally
        urgency = self.shutdown.urgency
        session = self._session
        held = session.held if session is not None else ()
        named_queues = tuple(queue for queue in settings.queues if not is_pattern(queue))
        warnings = self._pool.warnings | (session.breaker.warnings if session else {})
        return WorkerEntry(
            name=settings.name,
            host=self._host,
            pid=os.getpid(),
            version=VERSION,
            queues=named_queues if session is None else session.claimer.queues,
            slots=self._pool.slots,
            tags=settings.tags,
            started_unix_ms=self._started_unix_ms,
            ending="" if urgency is Urgency.NONE else urgency.name.lower(),
            children=self._pool.pids,
            held=len(held),
            jobs=tuple(
                CurrentJob(
                    str(job.id),
                    job.job.name,
                    job.attempt,
                    job.started_unix_ms,
                    job.progressed_unix_ms,
                    job.progress_code,
                )
                for job in held[:JOBS_LISTED_MAX]
            ),
            done=counters.done,
            failed=counters.failed,
            clock_ahead_ms=self._clock.ahead_ms,
            functions=self._pool.known.hash,
            warnings=tuple(warnings),
            warning_kinds=tuple(warnings.values()),
            queue_patterns=() if named_queues == settings.queues else settings.queues,
            excluded_queues=settings.excluded_queues,
            failing=session.breaker.failing if session else (),
            untested=session.breaker.untested if session else (),
            _queue_capacity=describe_capacity(
                slots=self._pool.slots,
                slots_max=settings.queue_slots,
                batches=self._pool.application.batches,
                queue_by_function=self._pool.application.queues,
                held_jobs=held,
            ),
            _prefetches=self._pace.ahead(self._pool.slots) >= self._pool.slots,
            _application=self._pool.application.source,
        )

    def restart_children(self) -> None:
        """Replace each child as soon as it has finished its jobs."""
        self._pool.restart()

    async def _follow_release(self, queues: Iterable[str]) -> None:
        """After a reload, also serve `queues`, and publish the new functions.

        All queues are then served equally. An outage is only logged.
        """
        if added := [queue for queue in queues if queue not in self._settings.queues]:
            self._add_queues(added)
        if self._registration is not None:
            with contextlib.suppress(SessionLost):  # the next session publishes them
                await self._registration.update()

    def _add_queues(self, queues: list[str]) -> None:
        settings = self._settings
        log_fields = {"worker": settings.name, "queues": ", ".join(queues)}
        try:
            self._settings = evolve(settings, queues=(*settings.queues, *queues), fair=True)
        except ValueError as error:  # there are too many
            log.error("cannot serve new queues", **log_fields, cause=str(error))
            return
        log.info("serving new queues", **log_fields)
        if self._session is not None:
            self._session.claimer.add_queues(self._settings)

    async def run(self) -> None:
        """Work until told to stop; return once all held jobs have ended or were returned.

        If the cluster cannot be reached, nothing can be returned. The call still returns, and
        the jobs return to the queue when the lease of the session expires.

        Raises:
            AppNotLoaded: the application cannot be imported; no job was claimed.
        """
        clock_task = asyncio.create_task(self._clock.run())
        try:
            await self._pool.start()
            self._apply_application()
            while self.shutdown.urgency < self._ending_urgency:
                await self._work_one_session()
            self._drop_work()
            if self.shutdown.urgency is not Urgency.NOW:
                await self._pool.let_exit(self._settings.cleanup_s)
        finally:
            self._drop_work()
            clock_task.cancel()
            await asyncio.wait((clock_task,))
            await self._pool.stop()

    @property
    def _ending_urgency(self) -> Urgency:
        """The urgency at which no new session starts; a drain finishes a lost session's jobs."""
        return Urgency.DRAIN if self._pool.owner is None else Urgency.STOP

    def _drop_work(self) -> None:
        """Detach the pool from its session, and kill the children that still have jobs."""
        self._pool.owner = None
        self._pool.abandon("the worker's session was lost")

    def _apply_application(self) -> None:
        """Use the space of the application, and log which job functions it has."""
        application = self._pool.application
        if self._settings.places is PLACES_OF_APP:
            places = Places(application.space) if application.space else Places()
            self._settings = evolve(self._settings, places=places)
        serves = self._settings.serves
        self._unserved_functions = {
            name: queue for name, queue in application.queues.items() if not serves(queue)
        }
        functions = ", ".join(sorted(application.functions))
        log_fields = {
            "worker": self._settings.name,
            "space": self._settings.places.space.decode(errors="replace"),
            "queues": ", ".join(self._settings.queues),
        }
        if functions:
            log.info("application loaded", **log_fields, functions=functions)
        elif not self._settings.only_steward:
            hint = "list the modules with jobs in App(include=...) or --include"
            log.warning("the application has no job function", **log_fields, hint=hint)

    async def _log_unserved(self) -> None:
        """Log once which queues of the application no live worker serves."""
        queue_by_function = self._unserved_functions
        self._unserved_functions = {}
        if not queue_by_function:
            return
        live_workers = await read_live_workers(self._client, self._settings.places)
        for queue in sorted(set(queue_by_function.values())):
            if any(worker.runs(queue) for worker in live_workers):
                continue
            jobs = ", ".join(
                sorted(
                    name
                    for name, function_queue in queue_by_function.items()
                    if function_queue == queue
                )
            )
            log.warning("no live worker serves this queue yet", queue=queue, jobs=jobs)

    async def _warn_about_outboxes(self) -> None:
        """Warn once that this worker runs no relay, so that `coord doctor` expects another."""
        if self._needs_relay_notice and (names := self._pool.application.outboxes):
            hint = "start a Relay, or `coord outbox relay`, unless one runs elsewhere"
            log.warning("this worker runs no relay", outboxes=", ".join(names), hint=hint)
            self._needs_relay_notice = False
            await expect_relays(JobStore(self._client, self.places, self._timer), names)

    async def _work_one_session(self) -> None:
        """Open a session and work until it ends; log a lost session or an outage, and return."""
        settings = self._settings
        try:
            async with contextlib.AsyncExitStack() as stack:
                session_manager = liveness_session(self._client, settings.ttl_ms, patient=True)
                session = await self._unless_stopped(stack.enter_async_context(session_manager))
                if session is not None:
                    await self._run_session(session)
        except SessionLost as error:
            _raise_if_cancelled()
            self.tally.sessions_lost += 1
            log.warning("session lost; starting over", worker=settings.name, error=str(error))
        except (Unavailable, MaybeDone) as error:
            _raise_if_cancelled()
            log.warning("cluster unavailable", worker=settings.name, error=str(error))
            await self._unless_stopped(asyncio.sleep(RETRY_S, result=True))
        except ExceptionGroup as failures:
            if (refusal := _find_login_failure(failures)) is None:
                raise
            raise refusal from None  # every task reports the same
        finally:
            self._session = self._registration = None

    async def _end_lease(self) -> None:
        """End the lease of a lost session, which the cluster may still keep after an outage.

        Its jobs return to the queue immediately, and the name of this worker is free again.
        """
        if self._lease:
            try:
                await self._client.revoke(self._lease)
            except Refused as error:
                if error.code is not ErrorCode.LEASE_NOT_FOUND:
                    raise
            self._lease = 0

    async def _run_session(self, session: KeptLease) -> None:
        """Revoke the previous lease, register the worker, and run jobs under `session`."""
        client = self._client
        await self._unless_stopped(self._end_lease())
        self._lease = session.lease
        # The steward's chores must not start with a wrong clock.
        await self._unless_stopped(self._clock.compared.wait())
        settings = self._settings
        self._session = WorkerSession(
            client=client,
            session=session,
            settings=settings,
            pool=self._pool,
            pace=self._pace,
            tally=self.tally,
            timer=self._timer,
            draw=self._draw,
            statistics=self._statistics,
        )
        self._registration = registration = Registration(
            client=client,
            session=session,
            places=settings.places,
            look=self.entry,
            obey=self._execute_command,
            known=lambda: self._pool.known,
            application=self._pool.app_path,
            format_level=settings.format_level,
            resize=self._pool.resize,
        )
        await self._unless_stopped(self._require_seals_if_new())
        if await self._unless_stopped(registration.enter()):
            self.has_registered.set()
            await self._unless_stopped(self._log_unserved())
            await self._unless_stopped(self._warn_about_outboxes())
            # This needs a task of its own: a task group that fails while it is ending leaves its
            # task marked as cancelled.
            session_run = self._session.run(self.shutdown, registration)
            await asyncio.create_task(session_run, name=f"session of {settings.name}")

    async def _require_seals_if_new(self) -> None:
        """Let a new application require seals. Its first registration makes it an existing one."""
        functions = self._pool.known.functions
        if names := {name for name in functions if functions[name].requires_seal}:
            store = JobStore(self._client, self.places, self._timer)
            await require_seals_if_new(store, self._pool.application.source, names)

    async def _unless_stopped[T](self, work: Coroutine[Any, Any, T]) -> T | None:
        """Return the result of `work`, or None if the worker is told to stop first."""
        return await unless(self.shutdown.at_least(self._ending_urgency), work, None)

    def _on_reload(self) -> None:
        """Handle the command to reload. `coord worker start` overrides this."""
        log.warning("this worker runs within a program, and cannot reload its code")

    def _execute_command(self, command: WorkerCommand) -> None:
        if command is WorkerCommand.DRAIN:
            self.shutdown.request(Urgency.DRAIN)
        elif command is WorkerCommand.STOP:
            self.shutdown.request(Urgency.STOP)
        elif command is WorkerCommand.RELOAD:
            self._on_reload()
        elif self._session is not None:
            self._session.publish_stacks()


def _find_login_failure(error: Exception) -> Refused | None:
    """Return the failed login among the errors of a session's tasks, if there is one."""
    if isinstance(error, ExceptionGroup):
        return next(filter(None, map(_find_login_failure, error.exceptions)), None)
    codes = (ErrorCode.LOG_IN_FAILED, ErrorCode.LOG_IN_NEEDED)
    return error if isinstance(error, Refused) and error.code in codes else None


def _raise_if_cancelled() -> None:
    """Raise CancelledError if this task was cancelled at the same moment as an error came."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError
