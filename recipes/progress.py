"""Progress of tasks, stored under a lease, so that it disappears with its reporter.

Guarantee: a board shows only reports of sessions that live, or that died less than their time to
live ago. The last report of a task always arrives. Earlier ones may be skipped in favour of a newer
one, so frequent reports are cheap: each reporter has one put in flight.

What breaks it: nothing is kept. Data that must outlive the reporter belongs in a key without a
lease.

Cost: one put for all reports made while the last one was in flight. A board costs one read and one
watch.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from types import TracebackType
from typing import Self

import msgspec

from coord.client import ops
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, MaybeDone, Unavailable
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, Txn
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.parts.decoding import UNREADABLE, encoded
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.view import View

RETRY_S = 0.2
SENT_BYTES = 1_000_000  # in one request, unless a single report is larger
LEAVE_TIMEOUT_S = 1.0  # for the last reports when the reporter is closed


class Progress(msgspec.Struct, frozen=True):
    """The progress of a task: `done` of `total` (0 if unknown), a message, and who reports it."""

    done: int = 0
    total: int = 0
    message: str = ""
    by: str = ""

    def __iter__(self) -> Iterator[tuple[str, object]]:
        """Yield the fields by name, so that `dict(progress)` is ready for JSON."""
        yield from msgspec.structs.asdict(self).items()


def rolled_up(tasks: Iterable[Progress]) -> Progress:
    """Return the combined progress of many tasks. Its total is 0 if that of any task is unknown."""
    parts = tuple(tasks)
    is_known = all(part.total for part in parts)
    return Progress(
        done=sum(part.done for part in parts),
        total=sum(part.total for part in parts) if is_known else 0,
        message=f"{len(parts)} tasks",
    )


class Reporter:
    """Reports the tasks of one session. Use as `async with Reporter(client, session, prefix)`."""

    def __init__(self, client: KeyStore, session: KeptLease, prefix: Text, by: str = "") -> None:
        self._client = client
        self._session = session
        self._prefix = ops.key_bytes(prefix)
        self._by = by
        self._unsent: dict[str, Progress | None] = {}
        self._wakeup = asyncio.Event()
        self._sender: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        self._sender = asyncio.create_task(self._send_for_ever(), name="progress reports")
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._sender is not None
        self._sender.cancel()
        await asyncio.wait((self._sender,))
        if not self._sender.cancelled():
            self._sender.result()
        if self._unsent and not self._session.lost.is_set():
            with contextlib.suppress(CoordError, TimeoutError):
                async with asyncio.timeout(LEAVE_TIMEOUT_S):
                    while self._unsent:
                        await self._send()

    def report(self, task: str, done: int, total: int = 0, message: str = "") -> None:
        """Report the progress of `task`. Returns at once.

        Raises:
            Misuse: the name or message is too long or not text, or a number is not a whole one.
        """
        ops.natural(done=done, total=total)
        progress = Progress(done, total, message, self._by)
        # Checked now, because a report that cannot be sent would block all others.
        self._put(task, progress)
        self._unsent[task] = progress
        self._wakeup.set()

    def clear(self, task: str) -> None:
        """Remove `task` from the board. Returns at once.

        Raises:
            Misuse: the name is invalid.
        """
        self._removal(task)
        self._unsent[task] = None
        self._wakeup.set()

    async def _send_for_ever(self) -> None:
        while not self._session.lost.is_set():
            await self._wakeup.wait()
            self._wakeup.clear()
            try:
                with session_ends(self._session):
                    await self._send()
            except SessionLost:
                return
            except (Unavailable, MaybeDone) as error:
                if error.code is ErrorCode.STOPPING:
                    return
                # Repeating a report does no harm. The pause avoids busy retries while the cluster
                # is unavailable.
                await asyncio.sleep(RETRY_S)
                self._wakeup.set()

    def _put(self, task: str, progress: Progress) -> Put:
        return ops.put(self._key(task), encoded(progress), lease=self._session.lease)

    def _removal(self, task: str) -> Txn:
        key = self._key(task)
        # Only this session's own report: another session may have taken over the task.
        return ops.txn([ops.leased(key, "==", self._session.lease)], [ops.delete(key)])

    def _key(self, task: str) -> bytes:
        return self._prefix + ops.text_bytes(task)

    def _next(self) -> tuple[dict[str, Progress | None], list[Put | Txn]]:
        """Return the unsent reports that fit into one request, and their operations."""
        sending: dict[str, Progress | None] = {}
        steps: list[Put | Txn] = []
        size_bytes = 0
        for task, progress in self._unsent.items():
            step = self._removal(task) if progress is None else self._put(task, progress)
            size_bytes += ops.size_bytes(step)
            if steps and (size_bytes > SENT_BYTES or len(steps) == TXN_OPS_MAX):
                break
            sending[task] = progress
            steps.append(step)
        return sending, steps

    async def _send(self) -> None:
        sending, steps = self._next()
        if steps:
            await self._client.txn(success=steps)
        for task, progress in sending.items():
            if self._unsent.get(task, ...) is progress:
                del self._unsent[task]
        if self._unsent:
            self._wakeup.set()


class Board(View):
    """The tasks under a prefix, live. Use as `async with Board(client, prefix) as board`."""

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._prefix = ops.key_bytes(prefix)
        super().__init__(client, prefix)
        self._reported = 0

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self._reported = self.revision
        return self

    @property
    def tasks(self) -> dict[str, Progress]:
        """The progress of each task, by name. Values that are not reports are left out."""
        shown = {}
        for key, kv in sorted(self._keys.items()):
            progress = _read(kv)
            if progress is not None:
                shown[key.removeprefix(self._prefix).decode(errors="replace")] = progress
        return shown

    async def change(self) -> None:
        """Wait until something has changed since the last call, or at first since entering."""
        await self.until(lambda: self.revision != self._reported)
        self._reported = self.revision


def _read(kv: KeyValue) -> Progress | None:
    try:
        return msgspec.json.decode(kv.value, type=Progress)
    except UNREADABLE:
        return None
