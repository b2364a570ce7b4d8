"""Worker processes that register one address, each with a health check of its own.

At any time, the instance is marked unhealthy only after a check has failed three times in a row.

Faults may unlist an instance, so the other rules are checked after the recovery, with the
registrations that went through the faults. All workers are listed again. The instance gets calls
exactly while the check of any worker passes. Its key is not deleted while the workers leave one by
one, whether they exit or stop renewing their leases.
"""

import asyncio
from functools import partial

from coord.errors import CoordError
from coord.protocol.model import EventKind
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import WallTimer
from coord.recipes.registry import Instance, Registry
from coord.recipes.services.records import marks_of
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import WebWorker
from simulation.recipes.key_history import in_order

_SERVICE = "pool"
_SHARED = Instance("shared:80")
_OTHER = Instance("other:80")  # healthy, because callers use an unhealthy instance if it is alone
_KEY = b"services/pool/shared:80"
_WORKERS = "workers of the pool"
_TTL_S = 1.2
_CHECK_INTERVAL_S = 0.1
_FAILURES_NEEDED = 3
_VERDICT_S = 8 * _CHECK_INTERVAL_S  # for the failures, and for the writes that follow them
_HEALTH_ROUNDS = 3


async def work(actor: Actor) -> None:
    """Register for a while, again and again. After the faults, stay until dismissed."""
    with actor.at_work(_WORKERS):
        is_dismissed = False
        while not is_dismissed:
            try:
                is_dismissed = await _work(actor)
            except CoordError as error:
                actor.failed(error)
            await actor.think()


async def _work(actor: Actor) -> bool:
    worker = WebWorker()
    worker.presence = Registry(actor.client).register(
        _SERVICE,
        _SHARED,
        ttl=_TTL_S,
        check=partial(_check_health, actor, worker),
        check_interval=_CHECK_INTERVAL_S,
    )
    async with worker.presence:
        while not actor.is_over():
            worker.is_passing = actor.rng.random() < 0.5
            await asyncio.sleep(actor.rng.uniform(0.0, _VERDICT_S))
            if actor.rng.random() < 0.2:
                return False
        actor.journal.web_workers.append(worker)
        await actor.until(lambda: worker.exit is not None)
        if worker.exit == "crash":
            actor.client._driver.release(worker.lease)  # nothing renews it any more
            await asyncio.sleep(1.5 * _TTL_S)
    return True


async def _check_health(actor: Actor, worker: WebWorker) -> bool:
    if worker.is_passing:
        worker.failed_unix_ms.clear()
    else:
        worker.failed_unix_ms.append(WallTimer().now_unix_ms())
        if len(worker.failed_unix_ms) == _FAILURES_NEEDED:
            actor.journal.unhealthy_since_unix_ms.add(worker.failed_unix_ms[0])
    return worker.is_passing


async def supervise(actor: Actor) -> None:
    """After the recovery, change the health of the workers, and then dismiss them one by one."""
    workers = actor.journal.web_workers
    await actor.until(lambda: actor.is_over() and not actor.oracle.has_late_requests)
    await asyncio.sleep(2 * _TTL_S)  # until the leases that the faults have hurt are replaced
    await actor.until(lambda: len(workers) == actor.journal.at_work[_WORKERS])
    while not await _are_all_listed(actor):  # noqa: ASYNC110 - only the simulation knows the leases
        await asyncio.sleep(_CHECK_INTERVAL_S)
    began = actor.oracle.revision
    async with Registry(actor.client).register(_SERVICE, _OTHER):
        for _ in range(_HEALTH_ROUNDS):
            await _change_health(actor)
    for worker in workers:
        worker.is_passing = True
    while len(workers) > 1:
        await _dismiss_holder(actor)
    actor.journal.listed_revisions = range(began + 1, actor.oracle.revision + 1)
    workers[0].exit = "stop"


async def _are_all_listed(actor: Actor) -> bool:
    try:
        marks = marks_of(only(await actor.client.get(_KEY)))
    except CoordError as error:
        actor.failed(error)
        return False
    return all(worker.lease in marks.leases for worker in actor.journal.web_workers)


async def _change_health(actor: Actor) -> None:
    workers = actor.journal.web_workers
    passing = actor.rng.sample(workers, actor.rng.choice((0, 1)))
    for worker in workers:
        worker.is_passing = worker in passing
    await asyncio.sleep(_VERDICT_S)
    found = await Registry(actor.client).lookup(_SERVICE)
    if found != ((_OTHER, _SHARED) if passing else (_OTHER,)):
        raise Violation(f"health: {len(passing)} of {len(workers)} checks pass, but found {found}")
    actor.count("health verdicts checked")


async def _dismiss_holder(actor: Actor) -> None:
    workers = actor.journal.web_workers
    kv = only(await actor.client.get(_KEY))
    holder = next((worker for worker in workers if kv and worker.lease == kv.lease), None)
    if holder is None:
        raise Violation(f"hand-over: none of {len(workers)} workers holds {kv}")
    workers.remove(holder)
    holder.exit = actor.rng.choice(("stop", "crash"))
    await actor.until(lambda: actor.journal.at_work[_WORKERS] == len(workers))
    actor.count(f"instances handed over after a {holder.exit}")


def check_shared_instance(told: Observations) -> dict[str, int]:
    """Check the marks and the deletions of the instance's key."""
    verdicts = set()
    for event in in_order(told.events):
        if event.kv.key != _KEY:
            continue
        if event.kind is EventKind.DELETE:
            if event.kv.mod_revision in told.journal.listed_revisions:
                raise Violation(f"hand-over: {event}, although a worker was alive")
        elif unhealthy := marks_of(event.kv).unhealthy:
            if unhealthy.since_unix_ms not in told.journal.unhealthy_since_unix_ms:
                raise Violation(f"health: {event}, but no check kept failing from then on")
            verdicts.add(unhealthy.since_unix_ms)
    return {"instances marked unhealthy": len(verdicts)}
