"""Gate watch: opens the gates declared under a prefix, even if nobody waits at them.

Guarantee: while one is running, a declared gate opens once its condition is met, even if parts of
it are met only for a moment. Any number may run. The first to see that a condition is met opens the
gate, once. With `guards`, such as those of a leadership, an instance that was replaced can no
longer write.

What breaks it: while none is running, a part that is met only for a moment is missed. What still
holds when one starts is found.

Cost: a copy of all keys under the prefix, and for each closed gate the cost of waiting at it.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack

from coord.client import ops
from coord.client.ops import Text
from coord.client.retrying import keep_running, until_answered
from coord.errors import Misuse
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.gates.batch_gate import BatchGate
from coord.recipes.gates.gate import Gate, Guards, Opening
from coord.recipes.gates.records import Declared, decoded
from coord.recipes.mirror import Mirror
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.timer import Timer, WallTimer
from coord.recipes.queue import Queue

_OPEN = b"/open"
_DECLARED = b"/declared"

Also = Callable[[str, Opening], Sequence[TxnOp]]


class GateWatch:
    """Watches all gates under a prefix, and opens each when its condition is met.

    Args:
        client: sends the requests.
        prefix: the prefix of the names.
        timer: the clock for `Time` conditions.
        guards: more conditions for every transaction.
        also: returns more operations for the transaction that opens a gate, given its name and
            opening.

    Attributes:
        broken: maps the name of each gate that cannot be watched to the reason.
    """

    def __init__(
        self,
        client: KeyStore,
        prefix: Text,
        *,
        timer: Timer | None = None,
        guards: Guards = tuple,
        also: Also = lambda _, __: (),
    ) -> None:
        self.broken: dict[str, str] = {}
        self._client = client
        self._prefix = ops.key_bytes(prefix)
        self._timer = timer or WallTimer()
        self._guards = guards
        self._also = also
        label = f"GateWatch of {self._prefix.decode(errors='replace')!r}"
        self._background_loop = BackgroundLoop(label, ends=(NotLeader,))
        self._kept: dict[bytes, tuple[int, asyncio.Task[None]]] = {}
        self._failed: asyncio.Future[BaseException] | None = None

    @property
    def watching(self) -> tuple[str, ...]:
        """The names of the gates that are watched and may still open, sorted."""
        names = [key for key, (_, task) in self._kept.items() if not task.done()]
        return tuple(sorted(map(_name_of, names)))

    async def run(self) -> None:
        """Watch the gates until cancelled. Keeps retrying during outages and permission errors.

        Raises:
            NotLeader: a guard does not hold; nothing was written.
            Unavailable: the client was closed.
        """
        await self._background_loop.repeat(self._watch_all)

    async def _watch_all(self) -> None:
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._stop)
            mirror = await stack.enter_async_context(Mirror(self._client, self._prefix))
            self._background_loop.works()
            self._failed = asyncio.get_running_loop().create_future()
            for kv in mirror.keys.values():
                self._start_watching(kv)
            changing = asyncio.ensure_future(until_answered(mirror.change))
            stack.callback(lambda: changing.cancel())
            while True:
                await asyncio.wait((changing, self._failed), return_when=asyncio.FIRST_COMPLETED)
                if self._failed.done():
                    raise self._failed.result()
                for event in changing.result():
                    self._forget(event.kv)
                    if event.kind is EventKind.PUT:
                        self._start_watching(event.kv)
                    elif event.kv.key.endswith(_OPEN):
                        declared = event.kv.key.removesuffix(_OPEN) + _DECLARED
                        self._watch_again(mirror.keys.get(declared))
                changing = asyncio.ensure_future(until_answered(mirror.change))

    def _watch_again(self, declared: KeyValue | None) -> None:
        """Watch a gate that was open, and is closed again, as after a restore."""
        if (
            declared is not None
            and declared.key in self._kept
            and self._kept[declared.key][1].done()
        ):
            del self._kept[declared.key]
            self._start_watching(declared)

    def _forget(self, kv: KeyValue) -> None:
        """Stop watching a gate that was deleted or declared again."""
        revision, task = self._kept.get(kv.key, (kv.create_revision, None))
        if task is not None and revision != kv.create_revision:
            task.cancel()
            del self._kept[kv.key]
            self.broken.pop(_name_of(kv.key), None)

    def _start_watching(self, kv: KeyValue) -> None:
        """Start to watch a gate, if the key is a declaration."""
        if kv.key.endswith(_DECLARED) and kv.key not in self._kept:
            task = asyncio.create_task(self._watch_gate(kv))
            task.add_done_callback(self._on_task_done)
            self._kept[kv.key] = (kv.create_revision, task)

    def _on_task_done(self, task: asyncio.Future[None]) -> None:
        """Pass the error of a gate's task to `run`."""
        assert self._failed is not None
        if not task.cancelled() and (error := task.exception()) and not self._failed.done():
            self._failed.set_result(error)

    async def _watch_gate(self, kv: KeyValue) -> None:
        name = _name_of(kv.key)
        declared = decoded(kv, Declared)
        if declared is None:
            self.broken[name] = "its declaration cannot be read"
            return
        try:
            gate = self._gate(name, declared)
        except Misuse as error:
            self.broken[name] = str(error)
            return
        await until_answered(gate.wait)
        if declared.queue:
            await keep_running(gate.wait)

    def _gate(self, name: str, declared: Declared) -> Gate:
        def also(opening: Opening) -> Sequence[TxnOp]:
            return self._also(name, opening)

        return declared_gate(self._client, name, declared, self._timer, self._guards, also)

    async def _stop(self) -> None:
        tasks = [task for _, task in self._kept.values()]
        self._kept.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def declared_gate(
    client: KeyStore,
    name: Text,
    declared: Declared,
    timer: Timer | None = None,
    guards: Guards = tuple,
    also: Callable[[Opening], Sequence[TxnOp]] = lambda _: (),
) -> Gate:
    """Return the gate that a declaration describes.

    Raises:
        Misuse: the declaration is not valid.
    """
    condition = declared.condition
    if declared.queue:
        queue = Queue(client, declared.queue)
        return BatchGate(queue, name, condition, timer=timer, guards=guards, also=also)
    return Gate(client, name, condition, timer=timer, guards=guards, also=also)


def _name_of(key: bytes) -> str:
    return key.removesuffix(_DECLARED).decode(errors="replace")
