"""Counts ended and arrived jobs since the last opening of a gate that rearms; see `windows`."""

from msgspec.structs import replace

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.counts import read_totals
from coord.workers.gates.gate import Gate, GateKeys, GateState
from coord.workers.gates.windows import (
    Counted,
    Mark,
    StoredMark,
    count,
    counted_leaves,
    read_mark,
)
from coord.workers.jobs.transitions import Move


async def read_window(
    client: KeyStore, places: GateKeys, gate: Gate, state: GateState | None, *, is_steward: bool
) -> StoredMark | None:
    """Return the mark of a gate; None if it counts what is stored instead."""
    counted = counted_leaves(gate.condition)
    if state is None or gate.rearm == "never" or not (counted or gate.awaited):
        return None

    async def began() -> tuple[int, int]:
        # An open gate that has no mark yet must not close for lack of what has opened it.
        is_over = state.openings and not (state.is_open and gate.rearm == "unmet")
        return state.since_unix_ms if is_over else 0, state.openings

    key, space = places.mark(gate.name), places.space
    while True:
        found = await read_mark(client, space, key, counted, began, is_steward=is_steward)
        if found is None or found.mark.number >= state.openings:
            return found
        # It was opened by hand, for the rest of a split call, or by an older steward.
        revision = (await client.txn()).revision
        totals = await read_totals(client, space, found.mark.done, revision)
        mark = Mark(revision, totals, state.openings, replace(found.mark, before=None))
        if not is_steward:
            return StoredMark(key, mark, found.revision)
        await client.txn([found.unchanged], [found.moved(mark)])


async def count_for_gate(
    client: KeyStore, places: GateKeys, gate: Gate, state: GateState, at: StoredMark, revision: int
) -> tuple[Counted, Move]:
    """Return the counted leaves of a gate at a revision, and the step that counts from there."""
    # A gate that is open while its condition holds still counts what has opened it.
    is_holding = state.is_open and gate.rearm == "unmet"
    mark = at.mark.before if is_holding and at.mark.before else at.mark
    found = await count(client, places.space, counted_leaves(gate.condition), mark, revision)
    moved = Mark(revision, dict(found.totals), state.openings + 1, replace(at.mark, before=None))
    return found, Move((at.unchanged,), (at.moved(moved),))
