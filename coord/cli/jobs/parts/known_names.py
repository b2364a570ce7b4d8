"""Warns about unknown names on the command line, or refuses them.

By default it only warns, because a script may pause a queue or set a limit before the first job
exists.
"""

import difflib
import re
from collections.abc import Callable, Collection
from fnmatch import fnmatchcase
from typing import Any

import click
from click.core import ParameterSource

from coord.cli.jobs.parts.application import named_app
from coord.errors import NotDone
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.fleet.functions import wanted_by
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.queue_patterns import best_match
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import queue_of
from coord.workers.limits.store import limit_names
from coord.workers.worker_registry import read_live_workers, read_worker_functions
lazy from coord.workers.flows.foreseen_waits import signal_names

_STRICT_HINT = "; the application is strict, so pass --no-known to use this name anyway"


def known_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--known`, passed as `only_known`."""
    return click.option(
        "--known/--no-known",
        "only_known",
        default=False,
        help="Reject unknown names. This is the default if the application in -A is "
        "strict. Otherwise, the command warns and suggests similar names.",
    )(command)


def _is_app_strict() -> bool:
    """Tell whether the running command takes `--known` from a strict application."""
    context = click.get_current_context(silent=True)
    if context is None or context.get_parameter_source("only_known") is not ParameterSource.DEFAULT:
        return False
    return (loaded := named_app()) is not None and loaded.app.strict


def warn_unknown(what: str, name: str, known: Collection[str], *, only_known: bool) -> None:
    """Warn about an unknown name, and suggest similar ones.

    If no names are known yet, there is no warning.

    Raises:
        NotDone: the name is unknown and `only_known` is set.
    """
    is_strict = _is_app_strict()
    if name in known or not (known or only_known or is_strict):
        return
    similar = difflib.get_close_matches(name, known)
    warning = f"unknown {what} {name!r}"
    warning += f"; similar names: {', '.join(similar)}" if similar else ""
    if only_known or is_strict:
        raise NotDone(warning + _STRICT_HINT * is_strict)
    click.echo(f"coord: {warning}", err=True)


def refuse_unknown_signal(status: JobStatus | None, name: str, *, only_known: bool) -> None:
    """With `--known`, reject a signal unless the job waits for it now or elsewhere in its code.

    Raises:
        NotDone: it is unknown. Without the job's code, only its present wait counts.
    """
    if not (only_known or _is_app_strict()) or status is None or status.job is None:
        return
    app = loaded.app if (loaded := named_app()) else None
    # None skips the check. If the code is unavailable, only an explicit --known rejects a name.
    signals_in_code = set[str]() if only_known else None
    if app is not None and app._find(status.name) is not None:
        function = app.job_type(status.name).function
        signals_in_code = signal_names(function, getattr(function, "__module__", ""))
    if signals_in_code is not None:
        warn_unknown("signal", name, {*signals_in_code, *status.job.signals}, only_known=only_known)


async def known_queues(store: JobStore, name: str = "") -> set[str]:
    """Return the queues that have jobs or a live worker; also `name` if it fits a pattern."""
    workers = await read_live_workers(store.client, store.places)
    known = {*await store.queues(), *(*worker.queues for worker in workers)}
    # Every misspelt name fits "*".
    patterns = {*worker.queue_patterns for worker in workers} - {"*"}
    return known | {name} if best_match(patterns, name) else known


async def known_limits(store: JobStore, name: str) -> set[str]:
    """Return the limits that have a rule or jobs, or are declared, and those of known queues.

    Templates are returned as patterns. `name` is included if it matches a known pattern, or if it
    is itself a pattern that matches a known limit.
    """
    known = set(await limit_names(store.client, store.places))
    if limited_queue := queue_of(name):
        known |= {f"queue.{queue}" for queue in await known_queues(store, limited_queue)}
    for live in await read_worker_functions(store.client, store.places):
        for function in live.known.functions.values() if live.known else ():
            known.update(re.sub(r"\{[^}]*\}+", "*", limit) for limit in function.limits)
    if any(_matches(name, known_name) or _matches(known_name, name) for known_name in known):
        known.add(name)
    return known


def _matches(name: str, pattern: str) -> bool:
    return fnmatchcase(name, pattern.replace("[", "[[]").replace("?", "[?]"))


async def warn_if_unrunnable(
    client: KeyStore, places: Places, queue: str, job: Job, *, only_known: bool = False
) -> None:
    """Warn about a job that no live worker can run, and suggest similar functions.

    Raises:
        NotDone: no live worker can run it and `only_known` is set.
    """
    live = await read_worker_functions(client, places)
    wanted = wanted_by(job)
    reasons = {live_worker.worker.name: live_worker.fault(queue, wanted) for live_worker in live}
    if any(not reason for reason in reasons.values()):
        return
    serving = [live_worker for live_worker in live if live_worker.worker.runs(queue)]
    warning = f"no live worker runs queue {queue}"
    if serving:
        warning = f"no live worker of queue {queue} can run it: {reasons[serving[0].worker.name]}"
        known = {*live_worker.known.functions for live_worker in serving if live_worker.known}
        similar = [name for name in difflib.get_close_matches(job.name, known) if name != job.name]
        warning += f"; similar names: {', '.join(similar)}" if similar else ""
    if (is_strict := _is_app_strict()) or only_known:
        raise NotDone(f"job {job.name}: {warning}{_STRICT_HINT * is_strict}")
    click.echo(f"coord: job {job.name} will wait: {warning}", err=True)
