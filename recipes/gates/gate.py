"""Gate: holds callers back until its condition is met, then lets everybody pass permanently.

Guarantee: nobody passes before the required parts of the condition were met. Each counts as met
from the first revision at which it was. The first to see that the condition is met writes the key
NAME/open, the latch, and from then on everybody passes. All who watch see the same events and find
the same revision.

The opening records the items that its `Present` parts have awaited; see `admission`.

What breaks it: a part that is met only for a moment while nobody watches, such as a count that
falls again. To prevent this, wait at the gate or run a `GateWatch`.

Cost: passing an open gate takes one round trip. Waiting takes one read and a watch for each part
and for the latch. Each part that is met and the opening take one transaction each. Only the counts
are kept in memory.

Keys: NAME/declared, NAME/met/PART, NAME/open.
"""

import asyncio
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.client.ops import Text
from coord.errors import MaybeDone, Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Claim, Compare, Txn, TxnOp
from coord.recipes.errors import GateDiffers, NeverOpens, NotLeader
from coord.recipes.gates.awaited import find_unfinished
from coord.recipes.gates.condition_reads import Epoch, evaluate_leaf, names_of, reads, until_met
from coord.recipes.gates.conditions import (
    Awaited,
    Condition,
    Met,
    Opened,
    Present,
    Size,
    check_condition,
    decisive_items,
    evaluate,
    leaves,
    reached,
)
from coord.recipes.gates.records import Declared, Explanation, GateReading, all_of, decoded
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch, only
from coord.recipes.parts.line import folder_of
from coord.recipes.parts.timer import Timer, WallTimer

NEVER = -1  # no key has this revision
_ITEM_ID = re.compile(r"!?[0-9a-f]{20}")

Guards = Callable[[], Sequence[Compare]]
Opening = Met
"""The value of the latch: when the gate opened, and the last part's value and cause."""


async def check_cycle(client: KeyStore, name: str, condition: Condition) -> list[Compare]:
    """Follow the gates that a gate `name` with this condition would wait for, directly or not.

    Returns:
        Conditions under which the result is valid, for the transaction that declares the gate.

    Raises:
        NeverOpens: the gate would wait for itself.
    """
    unchanged: list[Compare] = []
    paths: list[tuple[str, ...]] = [(name, gate) for gate in _gates(condition)]
    seen: set[str] = set()
    while paths:
        *before, gate = paths.pop()
        if gate == name:
            raise NeverOpens(f"the gate would wait for itself: {' > '.join((*before, gate))}")
        if gate in seen:
            continue
        seen.add(gate)
        key = gate + "/declared"
        kv = only(await client.get(key))
        unchanged.append(ops.modified(key, "==", kv.mod_revision if kv else 0))
        declared = decoded(kv, Declared)
        if declared is not None:
            paths += [(*before, gate, further) for further in _gates(declared.condition)]
    return unchanged


def _gates(condition: Condition) -> list[str]:
    return [leaf.gate for leaf in leaves(condition) if isinstance(leaf, Opened)]


class Gate:
    """A gate that opens when its condition is met. Its state is stored in keys under its name.

    Args:
        client: sends the requests.
        name: the name of the gate.
        condition: what it waits for.
        timer: the clock for `Time` conditions and for recorded times.
        guards: more conditions for every transaction that changes the gate's state, such as a
            leadership.
        also: more operations for the transaction that opens the gate.

    Raises:
        NeverOpens: the condition could never be met.
        Misuse: the name is empty, ends with a slash or is too long.
    """

    _closes_again = False

    def __init__(
        self,
        client: KeyStore,
        name: Text,
        condition: Condition,
        *,
        timer: Timer | None = None,
        guards: Guards = tuple,
        also: Callable[[Opening], Sequence[TxnOp]] = lambda _: (),
    ) -> None:
        check_condition(condition)
        self.condition = condition
        self._client = client
        self._timer = timer or WallTimer()
        self._guards = guards
        self._also = also
        self._leaves = leaves(condition)
        self._seen = 0
        present = (leaf for leaf in self._leaves if isinstance(leaf, Present))
        self._named = [leaf for leaf in present if not _ITEM_ID.fullmatch(leaf.item)]
        self._ids: dict[Present, bytes] = {}
        self._first_read_unix_ms: int | None = None
        self._name = folder_of(name)[:-1]
        self._declared = self._name + b"/declared"
        self._latch = self._name + b"/open"
        self._met = self._name + b"/met/"

    def claiming(self, claim: Claim) -> TxnOp:
        """Return a claim that takes the items this gate waited for first, then uses `claim`."""
        step: TxnOp = claim
        for leaf in reversed(self._leaves):
            if isinstance(leaf, Present) and claim.source == f"{leaf.queue}ready/".encode():
                item = self._ids.get(leaf) or leaf.item.encode()
                source = claim.source + item
                target = claim.target + item
                first = ops.claim(source, target, claim.lease)
                step = Txn((ops.exists(source),), (first,), (step,))
        return step

    def empty(self, source: bytes) -> Compare:
        """Return the condition that `source` has nothing to claim."""
        return ops.missing(source, prefix=True)

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail while this gate is closed."""
        return ops.exists(self._latch)

    async def declare(self) -> None:
        """Store the gate's condition and the current time, unless the gate is already declared.

        Raises:
            GateDiffers: a gate of this name has another condition.
            NeverOpens: the gate is part of a cycle of gates that wait for each other.
        """
        declared = self._declaration()
        while True:
            unchanged = await check_cycle(self._client, self._text_name, self.condition)
            reply = await self._client.txn(
                compare=[ops.missing(self._declared), *unchanged],
                success=[ops.put(self._declared, msgspec.json.encode(declared))],
                failure=[ops.get(self._declared)],
            )
            if reply.succeeded:
                return
            if (kv := only(reply.replies[0])) is None:
                continue  # one of the gates it waits for was declared in the meantime
            existing = decoded(kv, Declared)
            if existing is None or not _same(existing, declared):
                raise GateDiffers(f"{self._text_name} is declared with another condition")
            return

    async def passed(self) -> bool:
        """Open the gate if its condition is met, and return whether it is open.

        Costs one or two round trips.
        """
        reading = await self._read()
        return (
            reading.latch is not None or await self._open_if_met(reading.met, reading) is not None
        )

    async def wait(self) -> Opening:
        """Wait until the gate is open.

        Returns:
            When and why the gate opened. All waiters get the same result.

        Raises:
            NotLeader: one of the `guards` is false; nothing was written.
        """
        opening, _ = await self._opened_after(0)
        return opening

    async def explain(self) -> Explanation:
        """Return the progress of each part of the condition. Costs one round trip."""
        reading = await self._read()
        since = reading.declared.since_unix_ms if reading.declared else 0
        state = evaluate(self.condition, reading.met, reading.values, reading.epoch.unix_ms)
        return Explanation(self._text_name, state, since, reading.opening, self._closes_again)

    async def force(self, by: str) -> Opening:
        """Open the gate now, and stop waiting for its `Present` items. `by` says who did so.

        Returns:
            The record of this opening, or of the earlier one if the gate is already permanently
            open and holds no items back.

        Raises:
            NotLeader: one of the `guards` is false; nothing was written.
        """
        now = self._timer.now_unix_ms()
        while True:
            reading = await self._read()
            forced = Met(reading.revision, 0, by, now)
            if reading.opening is None or self._closes_again:
                opening, _ = await self._open(forced, reading)
                if not opening.awaited:  # otherwise, its condition has just opened it
                    return opening
            elif not await self._holds_items_back(reading.opening):
                return reading.opening
            else:
                unchanged = ops.modified(self._latch, "==", reading.latch_revision)
                replacing = Txn((unchanged,), (ops.put(self._latch, msgspec.json.encode(forced)),))
                if not (await self._client.txn(self._guards(), [replacing])).succeeded:
                    raise NotLeader

    async def remove(self) -> None:
        """Delete the gate. Afterwards, it is treated as closed and undeclared."""
        self._first_read_unix_ms = None
        await self._client.txn(
            success=[
                ops.delete(self._declared),
                ops.delete(self._latch),
                ops.delete(self._met, prefix=True),
            ]
        )

    @property
    def _text_name(self) -> str:
        return self._name.decode(errors="replace")

    def _declaration(self) -> Declared:
        return Declared(self.condition, self._timer.now_unix_ms(), strict=True)

    def _epoch(self, latch: KeyValue | None, declared: Declared | None) -> Epoch:
        """Return the revision and the time from which the condition is evaluated."""
        if self._first_read_unix_ms is None:
            self._first_read_unix_ms = self._timer.now_unix_ms()
        return Epoch(0, declared.since_unix_ms if declared else self._first_read_unix_ms)

    def _unopened(self, latch: KeyValue | None) -> Compare:
        """Return the condition that the gate was not opened since `latch` was read."""
        return ops.missing(self._latch)

    async def _opened_after(self, revision: int) -> tuple[Opening, int]:
        """Wait until the latch is newer than `revision`. Return its value and revision."""
        while True:
            reading = await self._read()
            if reading.opening is not None and reading.latch_revision > revision:
                return reading.opening, reading.latch_revision
            with UntilCompacted():
                is_met = reached(self.condition, reading.met) is not None
                met = reading.met if is_met else await self._follow(reading)
                if (opened := await self._open_if_met(met, reading)) is not None:
                    return opened

    async def _advance(self) -> bool:
        """Like `passed`, for a consumer: afterwards, `guard` is that of the latest opening."""
        return await self.passed()

    async def _open_if_met(
        self, met: Mapping[int, Met], reading: GateReading
    ) -> tuple[Opening, int] | None:
        """Open the gate if the parts in `met` are enough. Return the latch's value and revision."""
        due = reached(self.condition, met)
        if due is None:
            return None
        # A batch gate keeps the items of earlier openings, which may still be unfinished.
        earlier = reading.opening.awaited if reading.opening else ()
        awaited = {Present(item.queue, item.item): item for item in earlier}
        if reading.declared is None or reading.declared.strict:
            await self._find_items()  # a name may have passed to a new item since its part was met
            for leaf, arrival in decisive_items(self.condition, met).items():
                item_id = self._ids.get(leaf, b"").decode() or arrival.by.rpartition("/")[2]
                awaited[leaf] = Awaited(leaf.queue, leaf.item, item_id)
        return await self._open(replace(due, awaited=tuple(awaited.values())), reading)

    async def _holds_items_back(self, opening: Opening) -> bool:
        found = await find_unfinished(self._client, opening.awaited) if opening.awaited else None
        return found is not None and bool(found[0])

    async def _find_items(self) -> None:
        """Look up the IDs of the items that the condition names, for `claiming`."""
        if self._named:
            lookups = [ops.get(names_of(leaf), prefix=True, limit=1) for leaf in self._named]
            kvs = zip(
                self._named,
                map(only, (await self._client.txn(success=lookups)).replies),
                strict=True,
            )
            self._ids = {leaf: kv.key.removeprefix(names_of(leaf)) for leaf, kv in kvs if kv}

    async def _read(self) -> GateReading:
        """Read the latch and the state of each part (leaf) of the condition, at one revision."""
        fixed: list[TxnOp] = [
            ops.get(self._latch),
            ops.get(self._declared),
            ops.get(self._met, prefix=True),
        ]
        # If the gate closes again, the latch says from where to count. So it has to be read first.
        epoch = self._known_epoch()
        leaf_reads = [reads(leaf, epoch) for leaf in self._leaves]
        reply = await self._client.txn(success=[*fixed, *(*ops_ for ops_ in leaf_reads)])
        latch, state = map(only, reply.replies[:2])
        declared = decoded(state, Declared)
        current_epoch = self._epoch(latch, declared)
        if current_epoch.revision != epoch.revision:
            self._set_epoch(current_epoch)
            return await self._read()
        recorded = {
            int(kv.key[len(self._met) :]): decoded(kv, Met) for kv in all_of(reply.replies[2])
        }
        values = {}
        met = {}
        offset = len(fixed)
        for number, leaf in enumerate(self._leaves):
            replies = reply.replies[offset : offset + len(leaf_reads[number])]
            offset += len(replies)
            now = self._timer.now_unix_ms()
            values[number], leaf_met = evaluate_leaf(
                leaf, current_epoch, replies, reply.revision, now
            )
            # A record wins: a part stays met, even if its count has fallen since.
            if leaf_met := recorded.get(number) or leaf_met:
                met[number] = leaf_met
        return GateReading(reply.revision, latch, declared, current_epoch, met, values)

    def _known_epoch(self) -> Epoch:
        return Epoch(0, 0)

    def _set_epoch(self, epoch: Epoch) -> None:
        raise AssertionError("a gate that never closes counts from the beginning")

    async def _follow(self, reading: GateReading) -> dict[int, Met]:
        """Wait until the condition is met or the latch changes. Return the parts that are met."""
        met = dict(reading.met)
        latched = asyncio.ensure_future(self._latched(reading.revision))
        waiting: dict[asyncio.Future[Met], int] = {
            asyncio.ensure_future(
                until_met(
                    self._client,
                    self._timer,
                    leaf,
                    reading.epoch,
                    reading.values[number],
                    reading.revision,
                )
            ): number
            for number, leaf in enumerate(self._leaves)
            if number not in met
        }
        tasks: set[asyncio.Future[Met] | asyncio.Future[None]] = {latched, *waiting}
        try:
            while True:
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                tasks -= done
                fresh = {number: task.result() for task, number in waiting.items() if task in done}
                met.update(fresh)
                if reached(self.condition, met) is not None:
                    return met
                if latched in done:
                    latched.result()
                    return met
                await self._record_met(fresh, reading)
        finally:
            latched.cancel()
            for task in waiting:
                task.cancel()
            await asyncio.gather(latched, *waiting, return_exceptions=True)

    async def _latched(self, revision: int) -> None:
        async with self._client.watch(
            self._latch, start_revision=revision + 1, no_delete=True
        ) as watch:
            await next_batch(watch)

    async def _record_met(self, fresh: dict[int, Met], reading: GateReading) -> None:
        """Record parts that were met, so that others need not see it. The first record stays."""
        for number, met in fresh.items():
            key = self._met + f"{number:04}".encode()
            with suppress(MaybeDone):
                await self._client.txn(
                    # After an opening, a late record would count for the next batch.
                    compare=[*self._guards(), ops.missing(key), self._unopened(reading.latch)],
                    success=[ops.put(key, msgspec.json.encode(met))],
                )

    async def _open(self, opening: Opening, reading: GateReading) -> tuple[Opening, int]:
        """Write the latch. If somebody else was first, return the existing one.

        Raises:
            NotLeader: a guard does not hold; nothing was written.
        """
        while True:
            try:
                reply = await self._client.txn(
                    compare=[*self._guards(), self._unopened(reading.latch)],
                    success=[
                        ops.put(self._latch, msgspec.json.encode(opening)),
                        ops.delete(self._met, prefix=True),
                        *self._also(opening),
                    ],
                    failure=[ops.get(self._latch)],
                )
            except MaybeDone:
                # The next attempt finds the latch if this one wrote it, so `also` runs once.
                continue
            if reply.succeeded:
                return opening, reply.revision
            latch = only(reply.replies[0])
            existing = decoded(latch, Opening)
            # If nobody else has opened it, one of the guards has failed.
            if latch is None or existing is None or latch.mod_revision == reading.latch_revision:
                raise NotLeader
            return existing, latch.mod_revision


class SizeGate(Gate):
    """A gate that opens once the prefix `items` has `target` keys."""

    def __init__(self, client: KeyStore, name: Text, items: Text, target: int) -> None:
        super().__init__(client, name, Size(text_of(items), target))


def _same(first: Declared, second: Declared) -> bool:
    return (first.condition, first.queue) == (second.condition, second.queue)


def text_of(name: Text) -> str:
    """Return a key as text, for use in conditions; raise Misuse if it is not UTF-8."""
    try:
        return ops.key_bytes(name).decode()
    except UnicodeDecodeError as error:
        raise Misuse(f"{name!r} is not UTF-8") from error
