"""Runs a worker with its children, relays and reloads, until it is told to stop."""

import asyncio
import contextlib
import gc
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path

import click
from attrs import evolve

from coord import aio
from coord.client.concurrency.tasks import unless
from coord.client.config.connection import Connection, split_warning
from coord.client.config.settings import ReadFrom, names_cluster, own_store
from coord.client.ops import key_bytes
from coord.process.event_log import EventLog
from coord.process.supervisor import Supervisor
from coord.recipes.parts.timer import SteadyTimer
from coord.workers.app.project import claim_space
from coord.workers.child_protocol import Loaded
from coord.workers.doctor.import_failures import clear_import_failure
from coord.workers.doctor.relays import expect_relays
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.service.declaration_keeper import (
    DeclarationKeeper,
    TaggedWorker,
    check_stored_gates,
)
from coord.workers.service.declaration_warnings import warn_of_declarations
from coord.workers.service.failed_start import remember_space
from coord.workers.service.new_release import Reloader
from coord.workers.service.release_check import ReleaseCheck
from coord.workers.service.reload import call_on_change, source_folders, times
from coord.workers.service.stand_in import keep_stand_in
from coord.workers.service.suspended_replays import replay_after_reloads
from coord.workers.service.until_empty import end_when_empty
from coord.workers.service.worker_relay import WorkerRelay
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.job_features import keep_job_features
from coord.workers.worker.membership.elections import HEAD_START_S
from coord.workers.worker.settings import (
    PLACES_OF_APP,
    WorkerSettings,
)
from coord.workers.worker.shutdown import Shutdown, Urgency, shut_down_on_signals
from coord.workers.worker.telemetry import WorkerCounters, WorkerLog
from coord.workers.worker.worker import Worker
lazy from coord.workers.monitoring.server import listen_for_http

log = EventLog("workers")

Beside = Callable[[Connection, Places, Shutdown], AbstractAsyncContextManager[object]]
GC_THRESHOLD = 20_000  # number of objects; a running job is about ten


async def serve(
    settings: WorkerSettings,
    listen_http: str | None,
    worker_log: WorkerLog,
    relays: Sequence[WorkerRelay],
    *,
    own: Connection,
    read_from: ReadFrom,
    reload: bool,
    until_empty: bool,
    expect_space: str | None,
    applying: Sequence[str],
    beside: Beside | None,
    takes_declared_queues: bool,
    log_level: str,
    log_format: str,
) -> WorkerCounters:
    """Run a worker and its background tasks until it stops; return what it has done."""
    given_queues, may_serve = settings.queues, settings.serves
    shutdown = Shutdown()
    pool = _create_pool(settings, reload=reload)
    shut_down_on_signals(shutdown)
    supervisor = Supervisor()
    watched = source_folders(settings.crew.app) if reload else []
    saved = times(Path.cwd(), *watched) if reload else None  # before any child imports these files
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(pool.stop)
        connected = await stack.enter_async_context(contextlib.AsyncExitStack())

        async def connect(to: Connection) -> tuple[aio.Client, TaggedWorker]:
            await connected.aclose()
            client = await connected.enter_async_context(
                aio.connect(to.endpoints, read_from=read_from, use_reserve=True, **to.access)
            )
            worker = TaggedWorker(client, settings, crew=pool)
            worker.shutdown = shutdown
            await connected.enter_async_context(_served(worker, client, settings, listen_http))
            return client, worker

        # Probes get their answers also during a long import.
        early = await connect(own) if listen_http and names_cluster(own.endpoints) else None
        await pool.start()  # only children import the application
        settings = _with_declared_queues(settings, pool) if takes_declared_queues else settings
        connection = own.or_else(pool.application.connection)
        if connection.home:
            os.environ["COORD_HOME"] = connection.home
        places = _places(settings, pool, expect_space)
        remember_space(places.space)
        if beside is not None:
            await stack.enter_async_context(beside(connection, places, shutdown))
        is_unchanged = connection == own and settings.queues == given_queues
        client, worker = early if early and is_unchanged else await connect(connection)
        queues = ", ".join(settings.queues)
        slots = "1 slot" if settings.crew.slots == 1 else f"{settings.crew.slots} slots"
        work = f"{slots} for {queues}" if queues else "only the steward"
        cluster = connection.endpoints or own_store()
        worker_log.msg(log_line(f"worker {settings.name}: {work}, on {cluster}"))
        _rarely_collect()
        stack.push_async_callback(cancel_task, asyncio.create_task(_keep_features(shutdown)))
        if warning := split_warning(connection, pool.application.connection):
            log.warning(warning)
        takes_embedded_jobs = settings.queues and connection.endpoints is None
        file = pool.application.declared_in
        if takes_embedded_jobs and (shared := claim_space(places.space, file)):
            log.warning(shared)
        keeper = DeclarationKeeper(
            client,
            places,
            worker,
            pool,
            applying,
            settings.ttl_ms,
            connection,
            settings.format_level,
        )
        has_reloaded = asyncio.Event()
        check_gates = partial(check_stored_gates, client, places)
        switch = partial(_switch_release, pool, (check_gates, keeper.prepare), relays, has_reloaded)

        async def follow_release() -> None:
            declared = pool.application.declared_queues if takes_declared_queues else ()
            await worker.follow_release(sorted(filter(may_serve, declared)))

        check = ReleaseCheck(lambda: pool.application.code, supervisor.folder)
        reloader = Reloader(supervisor.folder, switch, check, follow_release)
        stop = partial(shutdown.request, Urgency.STOP)
        listening = reloader.listening(is_service=supervisor.is_present, stop=stop)
        await stack.enter_async_context(listening)
        supervisor.notify_ready()  # before using the cluster, because an outage is no failed start
        await unless(shutdown.at_least(Urgency.DRAIN), check_gates(pool.application), None)
        if applying:
            stack.push_async_callback(keeper.leave)
            await unless(shutdown.at_least(Urgency.DRAIN), keeper.start(), None)
        if until_empty:  # otherwise, a reload may yet name an outbox
            relays = [relay for relay in relays if relay.is_needed(pool)]
            tasks = [
                end_when_empty(
                    client, places, settings.queues, shutdown, relays, settings.excluded_queues,
                    lambda: worker.deferred_key, worker.has_registered,
                )
            ]  # fmt: skip
        else:
            tasks = [relay.run(pool, connection, places) for relay in relays]
        tasks.append(warn_of_declarations(client, places, pool, follows_reloads=reload))
        if reload:
            restart = partial(_restart, worker, relays, has_reloaded)
            tasks.append(call_on_change(Path.cwd(), restart, saved, watched))
        result_key = places.reload_result(settings.name)
        tasks.append(
            reloader.obey(
                worker.asked_to_reload,
                lambda result: client.put(result_key, result, lease=worker.lease),
            )
        )
        store = JobStore(client, places)
        tasks.append(replay_after_reloads(store, worker.serves, has_reloaded))
        tasks.append(expect_relays(store, pool.application.outboxes))
        tasks.append(clear_import_failure(store.job_space, given_queues))
        if applying:
            tasks.append(keeper.run(follows_reloads=reload))
        tasks.append(keep_stand_in(settings, places, connection, log_level, log_format))
        for coroutine in tasks:
            stack.push_async_callback(cancel_task, asyncio.create_task(coroutine))
        await worker.run()
    return worker.tally


async def _keep_features(shutdown: Shutdown) -> None:
    """Keep the code for other than plain jobs. An upgrade before that still fails the start."""
    await asyncio.sleep(HEAD_START_S)
    try:
        await asyncio.to_thread(keep_job_features)
    except ImportError, OSError:
        shutdown.request(Urgency.DRAIN)
        raise
    log.debug("features kept")


def _with_declared_queues(settings: WorkerSettings, pool: ChildPool) -> WorkerSettings:
    """Return the settings of a worker without -Q. None of its queues has priority."""
    declared = pool.application.declared_queues
    queues = tuple(filter(settings.serves, dict.fromkeys(("default", *declared))))
    try:
        return evolve(
            settings, queues=queues, excluded_queues=(), fair=settings.fair or len(queues) > 1
        )
    except ValueError as error:
        raise click.UsageError(str(error)) from error


def _create_pool(settings: WorkerSettings, *, reload: bool) -> ChildPool:
    pool = ChildPool(settings.crew, SteadyTimer(), RunTimes())
    if reload:
        pool.launcher.keep_template()
    return pool


def _places(settings: WorkerSettings, pool: ChildPool, expected: str | None) -> Places:
    """Return the keys of the worker's space, once the application is imported."""
    places = settings.places
    if places is PLACES_OF_APP:
        places = Places(pool.application.space or places.space)
    if expected and key_bytes(expected) != places.space:
        raise click.UsageError(
            f"the worker's space is {places.space.decode(errors='replace')!r}, but --expect-space "
            f"or COORD_EXPECT_SPACE is {expected!r}; give the application that space"
        )
    return places


async def cancel_task(task: asyncio.Task[None]) -> None:
    """End a task, and raise its error if it has failed."""
    task.cancel()
    await asyncio.wait((task,))
    if not task.cancelled():
        task.result()


def log_line(text: str) -> bytes:
    """Encode a line of text for the output of a worker."""
    return text.encode(errors="backslashreplace") + b"\n"


def _rarely_collect() -> None:
    """Run garbage collection rarely, and exclude imported objects, because jobs are short-lived."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD, 20, 20)


@contextlib.asynccontextmanager
async def _served(
    worker: Worker, client: aio.Client, settings: WorkerSettings, address: str | None
) -> AsyncIterator[None]:
    if not address:
        yield
        return
    server = listen_for_http(address, worker, JobStore(client, settings.places))
    try:
        yield
    finally:
        server.close()


async def _switch_release(
    pool: ChildPool,
    preparations: Sequence[Callable[[Loaded], Awaitable[None]]],
    relays: Sequence[WorkerRelay],
    has_reloaded: asyncio.Event,
    on_postponed: Callable[[], None],
) -> None:
    async def prepare(application: Loaded) -> None:
        for preparation in preparations:
            await preparation(application)

    await pool.reload(prepare, on_postponed)
    has_reloaded.set()
    for relay in relays:
        relay.restart()


def _restart(worker: Worker, relays: Sequence[WorkerRelay], has_reloaded: asyncio.Event) -> None:
    """Apply an edit during development, where old code must not run even if the new code fails."""
    log.info("reloading the application")
    worker.restart_children()
    has_reloaded.set()
    for relay in relays:
        relay.restart()
