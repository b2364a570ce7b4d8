"""Programs that divide a set of items among themselves, while items and members change.

Each member works on its items and writes with their guards. After the faults and changes have
ended, every item must be held by exactly one member, and no member may hold more than its share.

One item always fails, and others fail now and then. No member may end because of that, and the
failure must be on record. Every holder must use its item's last value. The work on one item saves a
cursor in it, which must not restart that work.
"""

import asyncio
import itertools

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.recipes.partitioner import Partitioner, Share
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.hold_checks import Line, Observations, check_holders
from simulation.recipes.journal import Attempt, Tenure
from simulation.recipes.key_history import state_at, states

PREFIX = b"parts/"
ITEMS = PREFIX + b"items/"
CLAIMS = PREFIX + b"claims/"
BAD = "bad"
CURSOR = "cursor"  # only its own work changes it
NAMES = [BAD, CURSOR, *(f"i{number}" for number in range(6))]
LINE = Line("parts", CLAIMS, blocks=lambda earlier, later: earlier.key == later.key,
            is_exclusive=False)  # fmt: skip
_MEMBERS = "members of the division"
_STILL_S = 1.0  # how long nothing must change until the division counts as final
_LOOK_S = 0.05


async def change(actor: Actor) -> None:
    """Add and remove items until the end."""
    partitioner = Partitioner(actor.client, PREFIX, actor.name, ttl=actor.ttl_ms / 1000)
    with actor.at_work("changes of the division"):
        while not actor.is_over():
            try:
                item = actor.rng.choice(NAMES)
                if item == CURSOR:
                    key = ITEMS + item.encode()
                    await actor.client.txn([ops.missing(key)], [ops.put(key)])
                elif actor.rng.random() < 0.7:
                    await partitioner.add(item, f"{actor.name}-{actor.rng.randrange(3)}")
                else:
                    await partitioner.remove(item)
            except CoordError as error:
                actor.failed(error)
            await actor.think(8.0)
        # A move would hide a missed change, so the last one comes when items have stopped moving.
        await asyncio.sleep(_STILL_S)
        keys = [ITEMS + item.encode() for item in NAMES if item != CURSOR]
        try:
            changes = [ops.txn([ops.exists(key)], [ops.put(key, "last")]) for key in keys]
            await actor.client.txn(success=changes)
        except CoordError as error:
            actor.failed(error)


async def belong(actor: Actor) -> None:
    """Be a member. Now and then leave and return, until the division is final."""
    with actor.at_work(_MEMBERS):
        # A process that restarts after the end joins too, because it may be the only one left.
        while True:
            await _membership(actor, f"{actor.name}-{actor.rng.randrange(1 << 30)}")
            if actor.is_over():
                return


async def _membership(actor: Actor, name: str) -> None:
    partitioner = Partitioner(actor.client, PREFIX, name, ttl=actor.ttl_ms / 1000)
    await first_of(partitioner.run(lambda share: _work(actor, share)), _leave(actor, partitioner))


async def _leave(actor: Actor, partitioner: Partitioner) -> None:
    """Return when it is time to leave: after a while, or when the division is final."""
    if actor.rng.random() < 0.5:
        await actor.think(40.0)
        if not actor.is_over():
            actor.count("members that left")
            return
    await actor.until(actor.is_over)
    still_s = 0.0
    while still_s < _STILL_S:
        await asyncio.sleep(_LOOK_S)
        still_s = still_s + _LOOK_S if _is_at_rest(actor) else 0.0
    journal = actor.journal
    journal.shares[actor.name] = {item: share.value for item, share in partitioner.held.items()}
    await actor.until(lambda: len(journal.shares) >= journal.at_work[_MEMBERS])


def _is_at_rest(actor: Actor) -> bool:
    oracle = actor.oracle
    at_work = actor.journal.at_work
    return (
        not at_work["changes of the division"]
        and oracle.keys(CLAIMS) == oracle.keys(ITEMS)
        and oracle.keys(PREFIX + b"errors/" + BAD.encode()) == oracle.keys(ITEMS + BAD.encode())
        and oracle.keys(PREFIX + b"members/") == at_work[_MEMBERS]
    )


class _Unreachable(Exception):
    """The work fails on purpose."""


async def _work(actor: Actor, share: Share) -> None:
    tenure = actor.begins(LINE.name, share)
    attempt = Attempt(share.item, share.token, share.value, tenure)
    actor.journal.attempts.append(attempt)
    actor.count("items begun")
    try:
        await _write_until_failure(actor, share, tenure)
    except Exception as error:  # noqa: BLE001 - the check raises it
        attempt.error = error
    finally:
        if actor.rng.random() < 0.3:
            await asyncio.sleep(0.002)  # cleaning up takes time
        actor.ends(tenure)
    actor.count("attempts failed")
    raise _Unreachable


async def _write_until_failure(actor: Actor, share: Share, tenure: Tenure) -> None:
    for step in itertools.count():
        await actor.think(4.0)
        try:
            await actor.write(tenure, share.guard())
            if share.item == CURSOR and not actor.is_over():
                cursor = ops.put(ITEMS + CURSOR.encode(), f"{share.token}-{step}")
                await actor.client.txn([share.guard()], [cursor])
        except CoordError as error:
            actor.failed(error)
        may_fail = share.item != CURSOR and not actor.is_over()
        if share.item == BAD or (may_fail and actor.rng.random() < 0.02):
            return


def check_division(told: Observations) -> dict[str, int]:
    """Check who worked on what, and the final division."""
    counts = check_holders(told, LINE)
    values = states(told.events, ITEMS)
    items = {key.removeprefix(ITEMS).decode(): kv.value for key, kv in values[-1][1].items()}
    shares = told.journal.shares
    held = [*share for share in shares.values()]
    if sorted(held) != sorted(items):
        raise Violation(f"division: {sorted(items)} are held as {shares}")
    even = -(-len(items) // max(1, len(shares)))
    if any(len(share) > even for share in shares.values()):
        raise Violation(f"division: a share has more than {even} items: {shares}")
    for item, value in (*share.items() for share in shares.values()):
        if item != CURSOR and value != items[item]:
            raise Violation(f"division: {item} is {items[item]!r}, but its work uses {value!r}")
    restarts = _check_attempts(told.journal.attempts, values)
    return {**counts, "divisions complete": bool(held), "items restarted": restarts}


def _check_attempts(
    attempts: list[Attempt], values: list[tuple[int, dict[bytes, KeyValue]]]
) -> int:
    """Check the attempts that follow another under the same claim, and return their number."""
    first: dict[int, Attempt] = {}
    last: dict[int, Attempt] = {}
    for attempt in attempts:
        if attempt.error is not None:
            raise Violation(f"division: the work raised {attempt.error!r}") from attempt.error
        earlier = last.get(attempt.token)
        last[attempt.token] = attempt
        began_with = first.setdefault(attempt.token, attempt).value
        if earlier is None:
            continue
        if earlier.tenure.until_ms is None or earlier.tenure.until_ms > attempt.tenure.got_ms:
            raise Violation(f"division: {attempt} began during {earlier}")
        if attempt.item == CURSOR:
            # Only a member that began with an outdated cursor has a reason to restart.
            claimed = state_at(values, attempt.token)[ITEMS + CURSOR.encode()]
            if began_with == claimed.value:
                raise Violation(f"division: {attempt} was restarted by its own cursor")
    return len(attempts) - len(last)
