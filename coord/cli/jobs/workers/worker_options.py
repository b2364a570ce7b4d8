"""Converts the parsed options of `coord worker start` to settings, and runs that worker."""

import os
import secrets
import signal
import socket
import sys
from collections.abc import Sequence
from typing import Any

import click

from coord.cli.settings import sources
from coord.client.channel import allow_many_connections
from coord.client.concurrency.event_loop import run
from coord.client.config.connection import Connection
from coord.client.config.credentials import Access
from coord.client.ops import key_bytes
from coord.process.echo import end_if_unread
from coord.process.exit_codes import ExitCode
from coord.process.init_process import stay_as_init
from coord.process.parent_death import die_with_parent
from coord.workers.app.eager_imports import import_for_plain_jobs
from coord.workers.errors import CHECKS_FAILED, AppNotLoaded
from coord.workers.jobs.keys import Places
from coord.workers.service.failed_start import report_failed_start
from coord.workers.service.new_release import request_reload
from coord.workers.service.worker_process import Beside, log_line, serve
from coord.workers.service.worker_relay import NAMED, WorkerRelay
from coord.workers.worker.membership.chores import import_chores
from coord.workers.worker.settings import (
    PLACES_OF_APP,
    PoolSettings,
    WorkerSettings,
)
from coord.workers.worker.telemetry import WorkerCounters, configure_log

_UNKNOWN_QUEUES = ("*",)  # without -Q, until the application is imported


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
        output.msg(log_line(f"coord: settings from {setting_sources}"))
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
    import_for_plain_jobs()
    if any(options[name] for name in ("until_empty", "max_jobs", "max_idle", "only_steward")):
        import_chores()  # otherwise, a short-lived worker might never act as the steward
    try:
        names = ("read_from", "reload", "until_empty", "expect_space", "log_level", "log_format")
        serving = {name: options[name] for name in names}
        serving["own"] = Connection.of(options["endpoints"], Access(), os.environ)
        serving["takes_declared_queues"] = not (options["queues"] or options["only_steward"])
        serving |= {"beside": beside, "applying": _declaration_options(options)}
        tally = run(
            serve(settings, options["listen_http"], output, _relays(settings, options), **serving)
        )
        output.msg(log_line(_summary(settings.name, tally)))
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
    if tally.handed_back:
        summary += f"; returned to the queue: {', '.join(tally.handed_back)}"
    return f"worker {name} has stopped. Jobs: {summary}"


def _hard_memory(limit_bytes: int) -> int:
    if limit_bytes and sys.platform == "darwin":
        raise click.UsageError("macOS does not enforce --child-memory-hard; use --child-memory-max")
    return limit_bytes
