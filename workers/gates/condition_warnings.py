"""Warns about valid conditions that may never become true, or may be true by mistake.

These are warnings rather than errors, because a queue, worker or schedule may be created later.

A warning appears when the gate is set, in `coord gate show` and in `coord doctor`, in these cases:

- The condition names a queue that has no jobs and no live worker, or a function that no worker
  knows. coord can check this only while at least one worker is running.
- The condition needs more jobs than a quota allows.
- The condition waits for a deleted pipeline, or for a job that must run first but is dead.
"""

from collections.abc import Collection
lazy import difflib

from coord.client import ops
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.conditions import (
    Arrived,
    Condition,
    Drained,
    Leaf,
    NoneDead,
    QueueSize,
    RunDone,
    Waited,
    condition_text,
    holds_if,
    leaves,
)
from coord.workers.jobs.admission.quota_usage import read_quotas
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.queue_patterns import best_match
from coord.workers.jobs.quota import Quota, quotas_over
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker_registry import read_worker_functions


async def condition_warnings(
    client: KeyStore,
    places: Places,
    condition: Condition,
    known: Collection[str] = (),
    schedules: Collection[str] = (),
) -> list[str]:
    """Return warnings about a condition, skipping checks that the user lacks access for.

    The queues in `known` and the `schedules` count as existing.
    """
    warnings: list[str] = []
    with if_permitted():
        warnings += await _check_names(client, places, condition, known)
    with if_permitted():
        warnings += await _check_quotas(client, places, condition)
    with if_permitted():
        run_leaves = (part for part in leaves(condition) if isinstance(part, RunDone))
        for leaf in (run_leaf for run_leaf in run_leaves if run_leaf.schedule not in schedules):
            if not (await client.get(places.schedules + b"spec/" + leaf.schedule.encode())).kvs:
                warnings.append(f"there is no schedule {leaf.schedule!r} to wait for")
    return warnings


async def _check_names(
    client: KeyStore, places: Places, condition: Condition, known_queues: Collection[str]
) -> list[str]:
    """Return warnings about queues and functions in a condition that seem not to exist."""
    kinds = QueueSize | Waited | Drained | NoneDead | Arrived
    queue_leaves = [leaf for leaf in leaves(condition) if isinstance(leaf, kinds)]
    # Without a worker, nothing tells which names are right.
    if not queue_leaves or not (live_workers := await read_worker_functions(client, places)):
        return []
    served_queues = {
        *known_queues,
        *(*live_worker.worker.queues for live_worker in live_workers),
    }
    patterns = {*live_worker.worker.queue_patterns for live_worker in live_workers} - {"*"}
    warnings = []
    for queue in sorted({leaf.queue for leaf in queue_leaves} - served_queues):
        if not best_match(patterns, queue) and not await _has_jobs(client, places, queue):
            suggestion = _format_similar_names(queue, served_queues)
            if not any(live_worker.worker.runs(queue) for live_worker in live_workers):
                warnings.append(f"queue {queue!r} has no job and no live worker{suggestion}")
            elif suggestion:  # a worker for "*" also serves a misspelt name
                warnings.append(f"queue {queue!r} has no job{suggestion}")
    functions = {*live_worker.known.functions for live_worker in live_workers if live_worker.known}
    for leaf in queue_leaves:
        if isinstance(leaf, Arrived) and functions and leaf.function not in ("", *functions):
            text = f"no live worker knows the function {leaf.function!r}"
            warnings.append(text + _format_similar_names(leaf.function, functions))
    return warnings


async def _has_jobs(client: KeyStore, places: Places, queue: str) -> bool:
    """Tell whether a queue has any stored job, including finished and dead ones."""
    queue_keys = places.queue(queue)
    prefixes = (
        queue_keys.ready,
        queue_keys.parked,
        queue_keys.later,
        queue_keys.held,
        queue_keys.done,
        queue_keys.dead,
    )
    return not (
        await client.txn([ops.missing(prefix, prefix=True) for prefix in prefixes])
    ).succeeded


def _format_similar_names(name: str, known_names: Collection[str]) -> str:
    close_matches = difflib.get_close_matches(name, sorted(known_names))
    return f"; similar names: {', '.join(close_matches)}" if close_matches else ""


async def _check_quotas(client: KeyStore, places: Places, condition: Condition) -> list[str]:
    """Return warnings if the condition needs more jobs in a queue than quotas allow."""
    size_leaves = [
        leaf
        for leaf in leaves(condition)
        if isinstance(leaf, QueueSize) and leaf.place not in ("done", "dead")
    ]
    quotas: dict[str, Quota] = {}
    with if_permitted():  # only a hint depends on them
        quotas = (await read_quotas(client, places))[0] if size_leaves else {}
    unreachable_leaves: dict[Leaf, str] = {
        leaf: f"quota {name} allows {quotas[name].max_jobs}"
        for leaf in size_leaves
        for name in quotas_over(leaf.queue, quotas)
        if 0 < quotas[name].max_jobs < leaf.at_least
    }
    if holds_if(condition, lambda leaf: leaf not in unreachable_leaves):
        return []
    return [
        f"it needs {condition_text(leaf)}, but {reason}"
        for leaf, reason in unreachable_leaves.items()
    ]
