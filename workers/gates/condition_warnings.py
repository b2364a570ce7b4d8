"""Warns about valid conditions that may never become true, or may be true by mistake.

These are warnings and no refusals, because a queue, a worker or a schedule may still be to come.
"""

import difflib
from collections.abc import Collection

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
from coord.workers.worker_registry import knowing_workers


async def condition_warnings(
    client: KeyStore,
    places: Places,
    condition: Condition,
    known: Collection[str] = (),
    schedules: Collection[str] = (),
) -> list[str]:
    """Return warnings about a condition, as far as the user may read.

    The queues in `known` and the `schedules` count as existing.
    """
    found: list[str] = []
    with if_permitted():
        found += await _unknown_names(client, places, condition, known)
    with if_permitted():
        found += await _beyond_quotas(client, places, condition)
    with if_permitted():
        awaited = (each for each in leaves(condition) if isinstance(each, RunDone))
        for leaf in (each for each in awaited if each.schedule not in schedules):
            if not (await client.get(places.schedules + b"spec/" + leaf.schedule.encode())).kvs:
                found.append(f"there is no schedule {leaf.schedule!r} to wait for")
    return found


async def _unknown_names(
    client: KeyStore, places: Places, condition: Condition, known: Collection[str]
) -> list[str]:
    kinds = QueueSize | Waited | Drained | NoneDead | Arrived
    about_queues = [leaf for leaf in leaves(condition) if isinstance(leaf, kinds)]
    # Without a worker, nothing tells which names are right.
    if not about_queues or not (living := await knowing_workers(client, places)):
        return []
    served = {*known, *(queue for each in living for queue in each.worker.queues)}
    patterns = {it for each in living for it in each.worker.queue_patterns} - {"*"}
    found = []
    for queue in sorted({leaf.queue for leaf in about_queues} - served):
        if not best_match(patterns, queue) and not await _has_jobs(client, places, queue):
            similar = _similar(queue, served)
            if not any(each.worker.runs(queue) for each in living):
                found.append(f"queue {queue!r} has no job and no live worker{similar}")
            elif similar:  # a worker for "*" also serves a misspelt name
                found.append(f"queue {queue!r} has no job{similar}")
    functions = {name for each in living if each.known for name in each.known.functions}
    for leaf in about_queues:
        if isinstance(leaf, Arrived) and functions and leaf.function not in ("", *functions):
            text = f"no live worker knows the function {leaf.function!r}"
            found.append(text + _similar(leaf.function, functions))
    return found


async def _has_jobs(client: KeyStore, places: Places, queue: str) -> bool:
    at = places.queue(queue)
    prefixes = (at.ready, at.parked, at.later, at.held, at.done, at.dead)
    return not (await client.txn([ops.missing(each, prefix=True) for each in prefixes])).succeeded


def _similar(name: str, known: Collection[str]) -> str:
    near = difflib.get_close_matches(name, sorted(known))
    return f"; similar names: {', '.join(near)}" if near else ""


async def _beyond_quotas(client: KeyStore, places: Places, condition: Condition) -> list[str]:
    sizes = [
        leaf
        for leaf in leaves(condition)
        if isinstance(leaf, QueueSize) and leaf.place not in ("done", "dead")
    ]
    quotas: dict[str, Quota] = {}
    with if_permitted():  # only a hint depends on them
        quotas = (await read_quotas(client, places))[0] if sizes else {}
    beyond: dict[Leaf, str] = {
        leaf: f"quota {name} allows {quotas[name].max_jobs}"
        for leaf in sizes
        for name in quotas_over(leaf.queue, quotas)
        if 0 < quotas[name].max_jobs < leaf.at_least
    }
    if holds_if(condition, lambda leaf: leaf not in beyond):
        return []
    return [f"it needs {condition_text(leaf)}, but {why}" for leaf, why in beyond.items()]
