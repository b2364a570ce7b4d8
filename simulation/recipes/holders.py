"""Simulated programs that compete for locks, read-write locks, permits and leaderships.

Each opens a session, acquires a resource, and writes with its fencing guard. It also writes after
it has lost the resource, and those writes must be refused.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Any, Protocol

import attrs

from coord.client.concurrency.tasks import unless
from coord.errors import CoordError
from coord.protocol.requests import Compare
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import StillHeld
from coord.recipes.hand_over import HandOver
from coord.recipes.latch import Latch
from coord.recipes.lock import Lock
from coord.recipes.multilock import MultiHold, MultiLock
from coord.recipes.parts.hold import Hold
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.rwlock import RWLock
from coord.recipes.semaphore import Semaphore
from simulation.recipes.actor import Actor, Held
from simulation.recipes.cancellations import request_briefly, request_with_cancellations
from simulation.recipes.journal import Tenure

PERMITS = 2
SEVERAL = ("several/a", "several/b", "several/c")  # the locks that are acquired together
_ELECTION_NAME = "office"  # in traces and in the checks of `hold_checks`
_ELECTION_PREFIX = f"{_ELECTION_NAME}/"

_GuardedTenures = Sequence[tuple[Tenure, Compare]]
"""For each held lock: the journal's record of the holding period, and the fencing guard."""


class _Acquire(Protocol):
    def __call__(self, session: KeptLease, *, timeout: float | None) -> Awaitable[Any]: ...


@attrs.frozen
class Resource:
    """One interface for everything that a program can acquire.

    Attributes:
        acquire: waits for it, with a timeout in seconds or None.
        try_acquire: returns None instead of waiting.
        is_counted: whether it must be released as often as it was acquired.
        parts: if it consists of several locks, returns the name and the hold of each.
    """

    name: str
    acquire: _Acquire
    try_acquire: Callable[[KeptLease], Awaitable[Any]]
    release: Callable[[Any], Awaitable[None]]
    is_counted: bool = True
    parts: Callable[[Any], Sequence[tuple[str, Held]]] | None = None


async def _release(hold: Hold | MultiHold) -> None:
    await hold.release()


def lock(actor: Actor) -> Resource:
    """Return the lock. Some of its waits ask the holder to hand it over."""
    mutex = Lock(actor.client, "lock", actor.name)
    hand_over = HandOver(actor.client, "lock")

    async def acquire(session: KeptLease, *, timeout: float | None) -> Hold:
        if actor.rng.random() < 0.2:
            return await hand_over.take_over(mutex, session, actor.name, timeout=timeout)
        return await mutex.acquire(session, timeout=timeout)

    return Resource("lock", acquire, mutex.try_acquire, _release)


def multi_lock(actor: Actor) -> Resource:
    """Return a set of locks that are acquired together, and differ each time."""

    def random_locks() -> MultiLock:
        names = actor.rng.sample(SEVERAL, actor.rng.randint(1, len(SEVERAL)))
        return MultiLock(actor.client, names, actor.name)

    async def acquire(session: KeptLease, *, timeout: float | None) -> MultiHold:
        return await random_locks().acquire(session, timeout=timeout)

    async def try_acquire(session: KeptLease) -> MultiHold | None:
        return await random_locks().try_acquire(session)

    def parts(held: MultiHold) -> list[tuple[str, Held]]:
        return [(hold.key.rpartition(b"/")[0].decode(), hold) for hold in held.holds]

    return Resource("several", acquire, try_acquire, _release, parts=parts)


def read_lock(actor: Actor) -> Resource:
    """Return the read side of the read-write lock."""
    rw_lock = RWLock(actor.client, "rw")
    return Resource("rw", rw_lock.read, rw_lock.try_read, _release)


def write_lock(actor: Actor) -> Resource:
    """Return the write side of the read-write lock."""
    rw_lock = RWLock(actor.client, "rw")
    return Resource("rw", rw_lock.write, rw_lock.try_write, _release)


def permit(actor: Actor) -> Resource:
    """Return a permit of the semaphore."""
    semaphore = Semaphore(actor.client, "sem", PERMITS)
    return Resource("sem", semaphore.acquire, semaphore.try_acquire, _release)


def elected_leader(actor: Actor) -> Resource:
    """Return the leadership of the election."""
    election = Election(actor.client, _ELECTION_PREFIX)

    async def campaign(session: KeptLease, *, timeout: float | None) -> Held:
        try:
            async with asyncio.timeout(timeout):
                return await election.campaign(session, actor.name)
        except TimeoutError:
            raise StillHeld from None

    async def try_acquire(session: KeptLease) -> Held:
        return await campaign(session, timeout=None)

    async def resign(leadership: Any) -> None:
        await leadership.resign()

    return Resource(_ELECTION_NAME, campaign, try_acquire, resign, is_counted=False)


def contender(make_resource: Callable[[Actor], Resource]) -> Callable[[Actor], Awaitable[None]]:
    """Return a program that repeatedly acquires and releases a resource."""

    async def contend(actor: Actor) -> None:
        resource = make_resource(actor)
        while not actor.is_over():
            try:
                async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                    for _ in range(actor.rng.randint(1, 4)):
                        if actor.is_over() or not await _hold_once(actor, resource, session):
                            break
            except CoordError as error:
                actor.failed(error)
                await actor.think()

    return contend


async def _hold_once(actor: Actor, resource: Resource, session: KeptLease) -> bool:
    """Acquire, write and release once. Return False if the session's end must release instead."""
    await actor.think()
    held = await _acquire(actor, resource, session)
    if held is None:
        return True
    parts = ((resource.name, held),) if resource.parts is None else resource.parts(held)
    tenures = [(actor.begins(name, part), part.guard()) for name, part in parts]
    try:
        for _ in range(actor.rng.randint(0, 3)):
            await actor.think()
            await _write(actor, tenures)
        _record_end(actor, tenures)
        releases = actor.rng.random() < 0.9
        if releases:
            await resource.release(held)
        return releases
    except CoordError:
        _record_end(actor, tenures)
        await _write(actor, tenures)  # the resource may be lost, so this tests the fencing
        raise
    finally:
        _record_end(actor, tenures)


async def _write(actor: Actor, tenures: _GuardedTenures) -> None:
    for tenure, guard in tenures:
        await actor.write(tenure, guard)


def _record_end(actor: Actor, tenures: _GuardedTenures) -> None:
    for tenure, _ in tenures:
        actor.ends(tenure)


async def _acquire(actor: Actor, resource: Resource, session: KeptLease) -> Any:
    """Acquire a resource in a randomly chosen way. Return the hold, or None without success."""
    rng = actor.rng
    choice = rng.random()
    held: Any
    if choice < 0.5:
        held = await resource.acquire(session, timeout=None)
    elif choice < 0.65:
        try:
            held = await resource.acquire(session, timeout=rng.choice((0.005, 0.05, 0.5)))
        except StillHeld:
            actor.count("waits given up")
            return None
    elif choice < 0.75:
        held = await resource.try_acquire(session)
        actor.journal.counts["tries in vain"] += held is None
    else:
        held = await _acquire_impatiently(actor, resource, session)
    return held


async def _acquire_impatiently(actor: Actor, resource: Resource, session: KeptLease) -> Any:
    """Request a resource from several tasks of one session, and cancel the slow ones."""

    async def acquire() -> Any:
        return await resource.acquire(session, timeout=None)

    holds = await request_briefly(actor, acquire, most=4)
    if resource.is_counted:
        for held in holds[1:]:
            await resource.release(held)
    if holds:
        return holds[0]
    return await acquire() if actor.rng.random() < 0.7 else None


async def lead_with_latch(actor: Actor) -> None:
    """Take part in the election with a latch, lead for a while if elected, and leave."""
    while not actor.is_over():
        try:
            async with Latch(
                actor.client, _ELECTION_PREFIX, actor.name, ttl=actor.ttl_ms / 1000
            ) as latch:
                if leadership := await _wait_for_leadership(actor, latch):
                    tenure = actor.begins(_ELECTION_NAME, leadership)
                    try:
                        while latch.leadership is leadership and actor.rng.random() < 0.8:
                            await actor.write(tenure, leadership.guard())
                            await actor.think()
                    finally:
                        actor.ends(tenure)
        except CoordError as error:
            actor.failed(error)
        await actor.think()


async def _wait_for_leadership(actor: Actor, latch: Latch) -> Leadership | None:
    """Wait until the latch leads. Return None if the run is over first."""
    return await unless(
        actor.until(actor.is_over), request_with_cancellations(actor, latch.wait), None
    )


async def observe(actor: Actor) -> None:
    """Follow the leaders until the run is over."""
    run_over = asyncio.ensure_future(actor.until(actor.is_over))
    while not run_over.done():
        tokens: list[int] = []
        actor.journal.observed.append(tokens)
        observing = asyncio.ensure_future(_observe(actor, tokens))
        try:
            await asyncio.wait((observing, run_over), return_when=asyncio.FIRST_COMPLETED)
            if observing.done():
                observing.result()
        except CoordError as error:
            actor.failed(error)
            await actor.think()
        finally:
            observing.cancel()
            await asyncio.gather(observing, return_exceptions=True)


async def _observe(actor: Actor, tokens: list[int]) -> None:
    async with aclosing(Election(actor.client, _ELECTION_PREFIX).observe()) as leaders:
        async for leader in leaders:
            tokens.append(leader.token)
