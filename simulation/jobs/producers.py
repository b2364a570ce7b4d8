"""Simulated programs that enqueue jobs, wait for outcomes, or act as operators."""

import asyncio
import functools
from collections.abc import Awaitable, Callable

from coord.errors import CoordError
from coord.workers.errors import DuplicateJob, NotKept, NotReplayable, UnknownJob
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import JobId, encode_outcome
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.worker_registry import WorkerCommand as Command
from coord.workers.worker_registry import read_live_workers, send_command
from simulation.jobs.play import JOBS_MAX as JOBS_MAX
from simulation.jobs.play import QUEUES, PlannedJob, Play
from simulation.jobs.random_jobs import LIMITS, rule
from simulation.jobs.refused_purges import for_purging
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.actor import Actor, Program
from simulation.recipes.journal import Order, Receipt

_CONCURRENT_WAITS = (1, 3, 20)  # many concurrent waits share one watch


def enqueuing(play: Play) -> Program:
    """Return a program that enqueues jobs, each once, until told to stop."""

    async def enqueue(actor: Actor) -> None:
        store = play.store(actor)
        with actor.at_work(play.busy):
            number = 0
            while number < play.enqueues_max and not actor.is_over():
                await actor.think(actor.rng.choice((0.02, 2.0)))
                number += 1
                await _enqueue(actor, play, store, number)

    return enqueue


async def _enqueue(actor: Actor, play: Play, store: JobStore, number: int) -> None:
    count = actor.rng.choice((1, 1, 1, 1, 1, 1, 1, 5))
    orders = [
        Order(play.space, f"{actor.name}/{number}/{index}".encode()) for index in range(count)
    ]
    now_unix_ms = store.job_space.timer.now_unix_ms()
    requests = [play.draw(actor, order.body.decode(), now_unix_ms) for order in orders]
    actor.journal.orders += orders
    try:
        for order, job_id in zip(orders, await _send(store, requests), strict=True):
            order.id = str(job_id)
    except DuplicateJob:
        actor.count("unique keys taken")
    except CoordError as error:
        actor.failed(error)


async def _send(store: JobStore, requests: list[PlannedJob]) -> list[JobId]:
    if len(requests) == 1:
        request = requests[0]
        return [
            await store.enqueue(request.queue, request.job, request.priority, request.when_taken)
        ]
    return await store.enqueue_many(
        NewJob(request.queue, request.job, request.priority, request.when_taken)
        for request in requests
    )


def waiting(play: Play) -> Program:
    """Return a program that waits for outcomes, a few at a time; every wait must end."""

    async def wait(actor: Actor) -> None:
        store = play.store(actor)
        while not actor.is_over():
            known = known_ids(actor, play)
            chosen = actor.rng.sample(known, min(len(known), actor.rng.choice(_CONCURRENT_WAITS)))
            await asyncio.gather(*(_wait_for(actor, play, store, job_id) for job_id in chosen))
            await actor.think(3.0)

    return wait


async def _wait_for(actor: Actor, play: Play, store: JobStore, job_id: JobId) -> None:
    while True:
        try:
            outcome = await store.wait(job_id)
        except (UnknownJob, NotKept) as error:
            actor.count(f"waits: told {type(error).__name__}")
            return
        except CoordError as error:
            actor.failed(error)
            await actor.think()
            continue
        key = play.space + str(job_id).encode()
        actor.journal.receipts.append(Receipt(key, encode_outcome(outcome), 0, actor.now_ms))
        return


def meddling(play: Play, *, with_limits: bool = False) -> Program:
    """Return a program that cancels, replays, pauses, purges, sends commands and sets limits."""

    async def meddle(actor: Actor) -> None:
        store = play.store(actor)
        limits = LimitStore(actor.client, play.places, LoopTimer())
        with actor.at_work(play.busy):
            while not actor.is_over():
                await actor.think(5.0)
                if with_limits and actor.rng.random() < 0.4:
                    await attempt(actor, lambda: _set_limit(actor, limits))
                else:
                    await attempt(actor, lambda: _random_operation(actor, play, store))
            for queue in QUEUES:
                while not await attempt(actor, lambda queue=queue: store.resume(queue)):  # type: ignore[misc]
                    await actor.think()

    return meddle


async def attempt(actor: Actor, act: Callable[[], Awaitable[object]]) -> bool:
    """Run an operation; return False after an error that makes a retry worthwhile."""
    try:
        await act()
    except (UnknownJob, NotReplayable) as refusal:
        actor.count(f"meddlers: told {type(refusal).__name__}")
    except CoordError as error:
        actor.failed(error)
        return False
    return True


async def _random_operation(actor: Actor, play: Play, store: JobStore) -> None:
    rng = actor.rng
    queue = actor.rng.choice(QUEUES)
    choice = rng.random()
    if choice < 0.4:
        known = known_ids(actor, play)
        if known:
            state_at_cancel = await store.cancel(rng.choice(known[-20:]), "on purpose")
            actor.count(f"cancelled while {state_at_cancel.value}")
    elif choice < 0.6:
        for dead in (await store.list(queue, State.DEAD, 1)).jobs:
            await store.replay(dead.id)
            actor.count("replayed")
    elif choice < 0.7:
        await store.pause(queue)
        await actor.think(3.0)
        await store.resume(queue)
    elif choice < 0.75:
        state = rng.choice((State.DEAD, State.DONE, State.READY, State.LATER, State.PARKED, None))
        store = for_purging(store, actor)
        purging = store.purge(queue, state) if state else store.purge_waiting(queue)
        actor.journal.counts["purged"] += await purging
    else:
        workers = await read_live_workers(actor.client, play.places)
        if workers:
            worker_and_command = rng.choice(workers).name, rng.choice(list(Command))
            await send_command(actor.client, play.places, *worker_and_command)
            actor.count("orders given to workers")


async def _set_limit(actor: Actor, limits: LimitStore) -> None:
    name = actor.rng.choice(LIMITS)
    if actor.rng.random() < 0.25:
        await limits.remove(name)
    else:
        await limits.set(name, rule(actor))


_parsed = functools.lru_cache(4_096)(JobId.parse)  # each program asks for all ids at every step


def known_ids(actor: Actor, play: Play) -> list[JobId]:
    """Return the ids of all acknowledged jobs of a play."""
    orders = actor.journal.orders
    return [_parsed(order.id) for order in orders if order.queue == play.space and order.id]
