"""Sends many steps of jobs, each with its own conditions, and all only while in office.

Each transaction contains several steps as nested transactions, and several transactions are sent at
once. A hundred thousand jobs that fall due at the same time thus take seconds. All conditions of a
transaction are checked before it changes anything, so no job may be in it twice.
"""

import asyncio
from collections.abc import Iterator, Sequence

from coord.protocol.requests import Put, TxnOp, TxnReply
from coord.recipes.errors import NotLeader
from coord.workers.model.states import Move
from coord.workers.steward.chore import Term

MOVES_MAX = 32  # per transaction, whose cost grows faster than their number
MOVES_BYTES = 256 * 1024  # per transaction; one more step always fits
ON_THEIR_WAY = 16
_KEY_BYTES = 150  # assumed for each condition and operation


async def make_moves(term: Term, moves: Sequence[Move], *beside: TxnOp) -> list[bool]:
    """Carry out steps, each if its conditions hold.

    Args:
        term: the current term.
        moves: steps of different jobs.
        beside: operations to send with the first step, whether or not that succeeds.

    Returns:
        Whether each step succeeded, in the order given.

    Raises:
        NotLeader: the term is over; some of the steps may have been carried out.
        MaybeDone: the result of some steps is unknown; read the jobs again.
    """
    slots = asyncio.Semaphore(ON_THEIR_WAY)
    parts = list(_parts(moves)) or ([()] if beside else [])

    async def send(part: Sequence[Move], more: tuple[TxnOp, ...]) -> list[bool]:
        async with slots:
            return await _send(term, part, more)

    sending = [send(part, beside if number == 0 else ()) for number, part in enumerate(parts)]
    answers = await asyncio.gather(*sending, return_exceptions=True)
    taken: list[bool] = []
    for answer in answers:
        if isinstance(answer, BaseException):
            raise answer
        taken += answer
    return taken


async def make_moves_after(term: Term, first: Sequence[Move], moves: Sequence[Move]) -> list[bool]:
    """Carry out `moves` like `make_moves`, but none of them before all of `first`."""
    together = [*first, *moves]
    if first and len(next(_parts(together))) < len(together):
        await make_moves(term, first)
        return await make_moves(term, moves)
    return (await make_moves(term, together))[len(first) :]


async def _send(term: Term, part: Sequence[Move], beside: tuple[TxnOp, ...]) -> list[bool]:
    nested = [move.nested() for move in part]
    reply = await term.client.txn([term.guard()], [*nested, *beside])
    if not reply.succeeded:
        raise NotLeader
    taken = []
    for answer in reply.replies[: len(nested)]:
        assert isinstance(answer, TxnReply)
        taken.append(answer.succeeded)
    return taken


def _parts(moves: Sequence[Move]) -> Iterator[Sequence[Move]]:
    first, size_bytes = 0, 0
    for at, move in enumerate(moves):
        size_bytes += sum(len(op.value) for op in move.ops if type(op) is Put)
        size_bytes += _KEY_BYTES * (len(move.compare) + len(move.ops))
        if at + 1 - first >= MOVES_MAX or size_bytes > MOVES_BYTES:
            yield moves[first : at + 1]
            first, size_bytes = at + 1, 0
    if first < len(moves):
        yield moves[first:]
