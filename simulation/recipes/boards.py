"""Programs for a notice board and a counter: each change must arrive exactly once.

Readers store their bookmark, leave and return. Compaction may overtake them. The programs that add
do not repeat an addition whose outcome is unknown.
"""

from collections.abc import Sequence
from contextlib import aclosing
from functools import partial

from coord.errors import CoordError
from coord.protocol.model import EventKind
from coord.recipes.board import Notice, NoticeBoard
from coord.recipes.counter import Counter
from coord.recipes.stm import Transaction, transact
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Reading
from simulation.recipes.key_history import in_order

BOARD = b"board/"
SUM = b"sum"
_WRITERS = "writers of the board"
_END = "the end"


async def write(actor: Actor) -> None:
    """Write, change and delete notices. The last one says that this is the end."""
    board = NoticeBoard(actor.client, BOARD)
    with actor.at_work(_WRITERS):
        while not actor.is_over():
            await actor.think(2.0)
            choice = actor.rng.random()
            subject = f"s{actor.rng.randrange(5)}"
            try:
                if choice < 0.6:
                    await board.write(subject, actor.name)
                elif choice < 0.8:
                    await board.append(actor.name)
                else:
                    await board.take_down(subject)
            except CoordError as error:
                actor.failed(error)
    is_written = False
    while not is_written:
        try:
            await board.write(_END, actor.name)
            is_written = True
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def read(actor: Actor) -> None:
    """Read the board from a bookmark on, until the end."""
    board = NoticeBoard(actor.client, BOARD)
    reading = Reading()
    while not (reading.ended and actor.is_over() and not actor.journal.at_work[_WRITERS]):
        try:
            if not reading.bookmark:
                notices, reading.bookmark = await request_with_cancellations(actor, board.read)
                reading.began = reading.bookmark
                reading.ended = any(notice.subject == _END for notice in notices)
                actor.journal.readings.append(reading)
                continue
            async with aclosing(board.follow(reading.bookmark)) as following:
                async for batch in following:
                    _record_batch(reading, batch)
                    if reading.ended or actor.rng.random() < 0.1:
                        break
        except CoordError as error:
            actor.failed(error)
        await actor.think()


def _record_batch(reading: Reading, batch: Sequence[Notice]) -> None:
    reading.batches.append(
        tuple((notice.subject, notice.body, notice.revision, notice.caught_up) for notice in batch)
    )
    reading.bookmark = batch[-1].revision
    reading.ended |= any(notice.subject == _END for notice in batch)


async def add(actor: Actor) -> None:
    """Increment a number repeatedly, with a counter or with a transaction that reads and writes."""
    counter = Counter(actor.client, SUM)

    async def increment(transaction: Transaction) -> int:
        number = int(await transaction.get(SUM) or 0) + 1
        transaction.put(SUM, str(number))
        return number

    while not actor.is_over():
        await actor.think()
        add_once = (
            counter.add if actor.rng.random() < 0.7 else partial(transact, actor.client, increment)
        )
        try:
            actor.journal.sums.append(await request_with_cancellations(actor, add_once))
        except CoordError as error:
            actor.failed(error)


def check_board(told: Observations) -> dict[str, int]:
    """Check that every reader got every change after its start once and in order."""
    # Each change is (subject, body or None, revision). A received one also has `caught_up`.
    changes = [
        (event.kv.key.removeprefix(BOARD).decode(),
         event.kv.value if event.kind is EventKind.PUT else None, event.kv.mod_revision)
        for event in in_order(told.events)
        if event.kv.key.startswith(BOARD)
    ]  # fmt: skip
    caught_up = 0
    for reading in told.journal.readings:
        position = reading.began
        may_skip = False
        for batch in reading.batches:
            last_revision = batch[-1][2]
            if any(is_caught_up for *_, is_caught_up in batch):  # reread after a compaction
                caught_up += 1
                position = max(position, last_revision)
                may_skip = True
                # A removal that is found by a read has the revision of that read.
                bodies = {
                    subject: body
                    for subject, body, revision in changes
                    if revision <= last_revision
                }
                removed = {
                    (subject, None, last_revision)
                    for subject, body in bodies.items()
                    if body is None
                }
                if not {notice[:3] for notice in batch} <= {*changes, *removed}:
                    raise Violation(f"board: {batch} was never written")
                continue
            expected = [
                (subject, body, revision)
                for subject, body, revision in changes
                if position < revision <= last_revision
            ]
            received = [notice[:3] for notice in batch]
            if may_skip or _were_deleted(expected[: -len(received)]):
                expected = expected[-len(received) :]
            if received != expected:
                raise Violation(f"board: after {position}, got {received}, expected {expected}")
            position = last_revision
            may_skip = False
    return {
        "changes of the board": len(changes),
        "batches read": sum(len(reading.batches) for reading in told.journal.readings),
        "readers overtaken by compaction": caught_up,
    }


def _were_deleted(skipped: Sequence[tuple[str, bytes | None, int]]) -> bool:
    """Return whether all these notices were deleted. After compaction, a reader may miss them."""
    last_bodies = {subject: body for subject, body, _revision in skipped}
    return all(body is None for body in last_bodies.values())


def check_sum(told: Observations) -> dict[str, int]:
    """Check that each addition happened once, from the number it was computed from."""
    sums = [int(event.kv.value) for event in in_order(told.events) if event.kv.key == SUM]
    if sums != list(range(1, len(sums) + 1)):
        raise Violation(f"sum: the values were {sums}")
    observed_sums = sorted(told.journal.sums)
    if len(set(observed_sums)) < len(observed_sums) or not set(observed_sums) <= set(sums):
        raise Violation(f"sum: the answers were {observed_sums}, the last value {len(sums)}")
    return {"additions": len(sums), "additions told": len(observed_sums)}
