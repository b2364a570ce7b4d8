"""Sets up and runs a worker process, from the parsed options of `coord worker start`."""

import asyncio
import contextlib
import gc
import os
import secrets
import signal
import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any

import click
from attrs import evolve

from coord import aio
from coord.cli.embedded_warning import own_store
from coord.cli.exits import ExitCode
from coord.cli.jobs.workers.declaration_keeper import (
    DeclarationKeeper,
    TaggedWorker,
    check_stored_gates,
)
from coord.cli.jobs.workers.declaration_warnings import warn_of_declarations
from coord.cli.jobs.workers.failed_start import remember_space, report_failed_start
from coord.cli.jobs.workers.init_process import stay_as_init
from coord.cli.jobs.workers.new_release import Reloader, request_reload
from coord.cli.jobs.workers.reload import call_on_change, source_folders, times
from coord.cli.jobs.workers.suspended_replays import replay_after_reloads
from coord.cli.jobs.workers.until_empty import end_when_empty
from coord.cli.jobs.workers.worker_relay import NAMED, WorkerRelay
from coord.cli.settings import sources
from coord.client.channel import allow_many_connections
from coord.client.concurrency.event_loop import run
from coord.client.concurrency.tasks import unless
from coord.client.config.connection import Connection, split_warning
from coord.client.config.credentials import Access
from coord.client.config.settings import ReadFrom, names_cluster
from coord.client.ops import key_bytes
from coord.process.echo import end_if_unread
from coord.process.event_log import EventLog
from coord.process.parent_death import die_with_parent
from coord.process.supervisor import Supervisor
from coord.recipes.parts.timer import SteadyTimer
from coord.workers.app.project import claim_space
from coord.workers.child_protocol import Loaded
from coord.workers.doctor.import_failures import clear_import_failure
from coord.workers.doctor.relays import expect_relays
from coord.workers.errors import CHECKS_FAILED, AppNotLoaded
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.membership.chore_import import import_chores
from coord.workers.worker.settings import (
    PLACES_OF_APP,
    PoolSettings,
    WorkerSettings,
)
from coord.workers.worker.shutdown import Shutdown, Urgency, shut_down_on_signals
from coord.workers.worker.telemetry import WorkerCounters, WorkerLog, configure_log
from coord.workers.worker.worker import Worker
lazy from coord.workers.monitoring.server import listen_for_http

log = EventLog("workers")

Beside = Callable[[Connection, Places, Shutdown], AbstractAsyncContextManager[object]]
_UNKNOWN_QUEUES = ("*",)  # without -Q, until the application is imported
GC_THRESHOLD = 20_000  # number of objects; a running job is about ten


def run_worker(options: dict[str, Any], beside: Beside | None = None) -> int:
    """Run a worker with the options of `start`; `beside` is entered just before it connects."""
    if options["only_steward"] and options["no_steward"]:
        raise click.UsageError("--only-steward and --no-steward are mutually exclusive")
    if options["app"] is None and (options["relay"] or not options["only_steward"]):
        context = click.get_current_context()
        raise click.MissingParameter(ctx=context, param=context.command.params[0])
    if options["parent_pid"] is not None:
        die_with_parent(options["parent_pid"], signal.SIGTERM)
    if sys.platform == "linux" and os.getpid() == 1:
        stay_as_init()
    if sys.platform == "darwin":
        allow_many_connections()  # 256 files are too few for the pipes of many children
    output = configure_log(options["log_level"], options["log_format"])
    if setting_sources := sources():
        # A full disk does not stop this line.
        output.msg(_line(f"coord: settings from {setting_sources}"))
    if options["endpoints"]:
        # Child processes inherit it, so that jobs enqueue further jobs in the same cluster.
        os.environ["COORD_ENDPOINTS"] = options["endpoints"]
    try:
        settings = _settings(**options)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    if options.get("reload_pid"):
        request_reload(options["reload_pid"])
        return ExitCode.OK
    if any(options[name] for name in ("until_empty", "max_jobs", "max_idle", "only_steward")):
        import_chores()  # otherwise, a short-lived worker might never act as the steward
    try:
        names = ("read_from", "reload", "until_empty", "expect_space")
        serving = {name: options[name] for name in names}
        serving["own"] = Connection.of(options["endpoints"], Access(), os.environ)
        serving["takes_declared_queues"] = not (options["queues"] or options["only_steward"])
        serving |= {"beside": beside, "applying": _declaration_options(options)}
        tally = run(
            _work(settings, options["listen_http"], output, _relays(settings, options), **serving)
        )
        output.msg(_line(_summary(settings.name, tally)))
    except AppNotLoaded as error:
        space = options["space"] or options["expect_space"]
        run(report_failed_start(serving["own"], settings, space, str(error)))
        verb = "start" if CHECKS_FAILED in str(error) else "import"
        raise click.UsageError(f"cannot {verb} the app {error}") from error
    finally:
        output.finish()
    end_if_unread(ExitCode.OK)
    return ExitCode.OK


def _settings(
    *,
    app: str | None,
    only_steward: bool,
    queues: Sequence[str],
    slots: int,
    name: str | None,
    tags: Sequence[str],
    no_steward: bool,
    space: str | None,
    include: Sequence[str],
    **options: Any,
) -> WorkerSettings:
    pool = PoolSettings(
        app=app or "coord.workers.app.empty:app",
        slots=1 if only_steward else slots,
        jobs_per_child_max=options["jobs_per_child_max"],
        child_memory_bytes_max=options["child_memory_max"],
        child_memory_bytes_hard=_hard_memory(options["child_memory_hard"]),
        cancel_grace_ms=options["cancel_grace_ms"],
        leftover_wait_ms=options["leftover_wait_ms"],
        include=_listed(include),
        logs_json=options["log_format"] == "json",
        child_memory_bytes_kill=options["child_memory_kill"],
        job_log_bytes=options["job_log_size"],
        job_log_head_bytes=options["job_log_head"],
        preload=options["preload"],
        processes=options["processes"] or 0,
        overlap_hooks=options["overlap_hooks"],
        skips_hooks=only_steward,
    )
    return WorkerSettings(
        # Containers may share a host name, and each has a process 1.
        name or f"{socket.gethostname()}-{os.getpid()}-{secrets.token_hex(4)}",
        pool,
        queues=() if only_steward else _listed(queues) or _UNKNOWN_QUEUES,
        fair=options["fair"],
        ttl_ms=options["ttl_ms"],
        grace_s=options["grace_s"],
        cleanup_s=options["cleanup_s"],
        tags=tuple(tags),
        places=PLACES_OF_APP if space is None else Places(key_bytes(space)),
        steward=not no_steward,
        only_steward=only_steward,
        excluded_queues=() if only_steward else _listed(options["exclude_queues"]),
        max_jobs=options["max_jobs"],
        max_idle=options["max_idle"],
        format_level=options["format_level"],
        queue_slots=dict(
            map(_queue_slots, filter(None, ",".join(options["queue_slots"]).split(",")))
        ),
    )


def _listed(typed: Sequence[str]) -> tuple[str, ...]:
    return tuple(name.strip() for argument in typed for name in argument.split(","))


def _queue_slots(typed: str) -> tuple[str, int]:
    queue, _, slots = (part.strip() for part in typed.partition("="))
    if not slots.isdecimal():
        raise click.UsageError(f"--queue-slots {typed}: write a queue and a number, as in video=1")
    return queue, int(slots)


def _relays(settings: WorkerSettings, options: dict[str, Any]) -> list[WorkerRelay]:
    flags = _flags(app=options["app"], space=options["space"])
    flags += [f"--include={module}" for module in settings.crew.include]
    named = [] if options["no_relay"] else [WorkerRelay(NAMED, flags)]
    table = options["relay_table"]
    return [*named, *(WorkerRelay(database, flags, table) for database in options["relay"])]


def _declaration_options(options: dict[str, Any]) -> list[str]:
    """Return the options of the program that stores declarations; none if it is not to run."""
    if options["no_apply"] or options["app"] is None:
        return []
    return _flags(**{name: options[name] for name in ("app", "space", "log_level", "log_format")})


def _flags(**given: str | None) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in given.items() if value]


async def _work(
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
) -> WorkerCounters:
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
        work = f"{settings.crew.slots} slots for {queues}" if queues else "only the steward"
        cluster = connection.endpoints or own_store()
        worker_log.msg(_line(f"worker {settings.name}: {work}, on {cluster}"))
        _rarely_collect()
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
            declared = set(pool.application.queues.values()) if takes_declared_queues else ()
            await worker.follow_release(sorted(filter(may_serve, declared)))

        reloader = Reloader(supervisor.folder, switch, follow_release)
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
                    lambda: worker.deferred_key,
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
        for coroutine in tasks:
            stack.push_async_callback(cancel_task, asyncio.create_task(coroutine))
        await worker.run()
    return worker.tally


def _with_declared_queues(settings: WorkerSettings, pool: ChildPool) -> WorkerSettings:
    """Return the settings of a worker without -Q. None of its queues has priority."""
    declared = pool.application.queues.values()
    queues = tuple(filter(settings.serves, dict.fromkeys(("default", *sorted(declared)))))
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


def _line(text: str) -> bytes:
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


def _summary(name: str, tally: WorkerCounters) -> str:
    counts = {
        "done": tally.done,
        "to be retried": tally.retried,
        "postponed": tally.snoozed,
        "dead": tally.dead,
        "cancelled": tally.cancelled,
        "expired": tally.expired,
        "stale": tally.stale,
    }
    summary = ", ".join(
        f"{count} {what}" for what, count in counts.items() if count or what == "done"
    )
    back = ", ".join(tally.handed_back) or "nothing"
    return f"worker {name}: {summary}; returned {back}"


def _hard_memory(limit_bytes: int) -> int:
    if limit_bytes and sys.platform == "darwin":
        raise click.UsageError("macOS does not enforce --child-memory-hard; use --child-memory-max")
    return limit_bytes
