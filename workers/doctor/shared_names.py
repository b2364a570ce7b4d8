"""Finds job functions that two applications in one job space declare under the same name.

Unless both applications have explicit names, any worker of a job's queue that has its function runs
it. A default name proves nothing, because it changes when a module is renamed.
"""

from collections import defaultdict
from itertools import permutations

import msgspec

from coord.doctor.finding import Finding, Subject, warning
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.overview.values import Overview
from coord.workers.worker_registry import WorkerFunctions, read_worker_functions

NAMES_LISTED = 3


async def find_shared_names(job_space: JobSpace, overview: Overview) -> list[Finding]:
    """Return a warning for each pair of applications whose workers can run each other's jobs."""
    workers = {
        (worker._application, worker.functions, worker.given_queues, worker.excluded_queues): worker
        for worker in overview.workers
        if worker._application and not worker.ending
    }.values()
    if len({worker._application for worker in workers}) < 2:
        return []
    names_by_pair = defaultdict[tuple[str, ...], set[str]](set)
    with if_permitted():
        kinds = await read_worker_functions(job_space.client, job_space.places, [*workers])
        for owner, taker in permutations(kinds, 2):
            pair = tuple(sorted({owner.worker._application, taker.worker._application}))
            if len(pair) == 2 and (names := _find_taken_names(owner, taker)):
                names_by_pair[pair] |= names
    return [_build_finding(pair, sorted(names)) for pair, names in sorted(names_by_pair.items())]


def _find_taken_names(owner: WorkerFunctions, taker: WorkerFunctions) -> set[str]:
    """Return the functions of `owner` whose jobs `taker` would run with its own function."""
    if owner.known is None or taker.known is None:
        return set()
    return {
        name
        for name, function in owner.known.functions.items()
        if (other := taker.known.functions.get(name))
        and not other.is_foreign_to(owner.known.application)
        # The backends of one Django project can have the same tasks.
        and None in (function.positional, other.positional)
        and taker.worker.runs(_get_queue(function))
    }


def _get_queue(function: Parameters) -> str:
    return str(msgspec.json.decode(function.options or "{}").get("queue", "default"))


def _build_finding(applications: tuple[str, ...], names: list[str]) -> Finding:
    listed = ", ".join(names[:NAMES_LISTED]) + (", ..." if names[NAMES_LISTED:] else "")
    text = (
        f"the applications {' and '.join(applications)} both declare {listed}, so a job can run the"
        " other application's function. Give each application its own App(name=...), queues or job"
        " space"
    )
    return warning(Subject("workers"), text, scope="/".join(applications)).named("shared_names")
