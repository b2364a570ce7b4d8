"""Progress of tasks, stored under a lease, so that it disappears with its reporter.

docs/recipes/progress.md has the guarantees and caveats.

Cost: one put for all reports made while the last one was in flight. A board costs one read and one
watch.
"""

import asyncio
import contextlib
import logging
from collections.abc import Iterable, Iterator
from itertools import islice
from types import TracebackType
from typing import Self, cast

import msgspec

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.client.retrying import is_closed
from coord.errors import CoordError
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, Txn
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.declarations import Declaration, RecipeKind
from coord.recipes.parts.decoding import UNREADABLE, encoded
from coord.recipes.parts.interfaces import KeptLease, KeyStore, SessionStore
from coord.recipes.parts.threads import thread_safe
from coord.recipes.parts.waits import while_kept
from coord.recipes.view import View

PREFIX = "progress/"  # where `coord progress` and the console look by default
SENT_BYTES = 1_000_000  # in one request, unless a single report is larger
LEAVE_TIMEOUT_S = 1.0  # for the last reports when the reporter is closed
DECLARE_AFTER_S = 5.0  # a reporter for one short task leaves no declaration behind

log = logging.getLogger("coord")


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
    """Reports the progress of tasks. Use as `async with Reporter(client, None, prefix)`.

    Args:
        client: sends the requests.
        session: the reports are deleted and the reporter stops when this session ends. With None,
            the reports last until the end of the block: the reporter creates its own session and,
            if that is lost, sends the reports again under a new one.
        prefix: the common prefix of the keys.
        by: the reporter's name, shown with each report.
    """

    _is_declared = True

    def __init__(
        self, client: KeyStore, session: KeptLease | None, prefix: Text, by: str = ""
    ) -> None:
        self._client = client
        self._session = session
        self._prefix = ops.key_bytes(prefix)
        self._by = by
        self._label = f"Reporter of {self._prefix.decode(errors='replace')!r}"
        self._sending = BackgroundLoop(self._label, ends=() if session is None else (SessionLost,))
        # Other threads write these two, each change in one step: first the report, then its mark.
        self._reports: dict[bytes, bytes] = {}
        self._unsent: dict[bytes, None] = {}
        self._wakeup = asyncio.Event()
        self._is_woken = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._sender: asyncio.Task[None] | None = None

    @property
    def error(self) -> CoordError | None:
        """The error that prevents reports from being stored, or None.

        If you passed a session, the reporter does not recover from `SessionLost`.
        """
        return self._sending.error

    async def __aenter__(self) -> Self:
        self._loop = asyncio.get_running_loop()
        self._wake()
        self._sender = asyncio.create_task(self._run(), name="progress reports")
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._sender is not None
        self._loop = None
        self._sender.cancel()
        await asyncio.wait((self._sender,))
        if not self._sender.cancelled():
            self._sender.result()
        if self._session is not None and not self._session.lost.is_set():
            try:
                async with asyncio.timeout(LEAVE_TIMEOUT_S):
                    await self._send(self._session)
            except (CoordError, TimeoutError) as failure:
                log.warning("%s could not send its last reports: %r", self._label, failure)

    @thread_safe
    def report(self, task: str, done: int, total: int = 0, message: str = "") -> None:
        """Report the progress of `task`. Thread-safe; returns immediately.

        Raises:
            Misuse: the name or message is too long or not text, or a number is not an integer.
        """
        ops.natural(done=done, total=total)
        # Checked now, because a report that cannot be sent would block all others.
        put = ops.put(self._key(task), encoded(Progress(done, total, message, self._by)))
        self._reports[put.key] = put.value
        self._mark(put.key)

    @thread_safe
    def clear(self, task: str) -> None:
        """Remove `task` from the board. Thread-safe; returns immediately.

        Raises:
            Misuse: the name is invalid.
        """
        key = self._key(task)
        self._reports.pop(key, None)
        self._mark(key)

    def _key(self, task: str) -> bytes:
        return ops.key_bytes(self._prefix + ops.text_bytes(task))

    def _mark(self, key: bytes) -> None:
        self._unsent[key] = None
        if not self._is_woken:
            self._wake()

    def _wake(self) -> None:
        if (loop := self._loop) is None:
            return
        self._is_woken = True
        if asyncio._get_running_loop() is loop:
            self._wakeup.set()
        else:
            with contextlib.suppress(RuntimeError):  # the block has just ended, and its loop too
                loop.call_soon_threadsafe(self._wakeup.set)

    async def _run(self) -> None:
        try:
            sending = self._sending.repeat(self._under_a_session)
            await (first_of(sending, self._stay_declared()) if self._is_declared else sending)
        except CoordError as error:
            self._sending.error = error
            if (self._reports or self._unsent) and not is_closed(error):
                log.warning("%s has stopped: %s", self._label, error)

    async def _stay_declared(self) -> None:
        declaration = Declaration(self._client, RecipeKind.PROGRESS, self._prefix)
        while True:
            await asyncio.sleep(DECLARE_AFTER_S)
            await declaration.refresh()

    async def _under_a_session(self) -> None:
        if self._session is not None:
            await while_kept(self._session, self._keep_sending(self._session))
        else:
            async with cast("SessionStore", self._client).session() as own:
                self._unsent.update(dict.fromkeys(self._reports.copy()))
                await while_kept(own, self._keep_sending(own))

    async def _keep_sending(self, session: KeptLease) -> None:
        while True:
            self._wakeup.clear()
            self._is_woken = False
            await self._send(session)
            self._sending.works()
            await self._wakeup.wait()

    async def _send(self, session: KeptLease) -> None:
        while keys := list(islice(self._unsent, TXN_OPS_MAX)):
            steps = self._take(keys, session.lease)
            try:
                with session_ends(session):
                    await self._client.txn(success=steps.values())
            except BaseException:  # repeating a report does no harm
                self._unsent.update(dict.fromkeys(steps))
                raise
            self._sending.works()

    def _take(self, keys: list[bytes], lease: int) -> dict[bytes, Put | Txn]:
        """Return the operations for as many unsent reports as fit into one request."""
        steps: dict[bytes, Put | Txn] = {}
        size_bytes = 0
        for key in keys:
            del self._unsent[key]  # before the report is read, so that a later one is marked again
            value = self._reports.get(key)
            # Only this session's own report is removed: another may have taken over the task.
            step: Put | Txn = (
                ops.txn([ops.leased(key, "==", lease)], [ops.delete(key)])
                if value is None
                else ops.put(key, value, lease=lease)
            )
            size_bytes += ops.size_bytes(step)
            if steps and size_bytes > SENT_BYTES:
                self._unsent[key] = None
                break
            steps[key] = step
        return steps


class Board(View):
    """A live view of the progress of all tasks under a prefix.

    Use as `async with Board(client, prefix) as board`.
    """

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
        """The progress of each task, by name. Values that are not reports are skipped."""
        shown = {}
        for key, kv in sorted(self._keys.items()):
            progress = _read(kv)
            if progress is not None:
                shown[key.removeprefix(self._prefix).decode(errors="replace")] = progress
        return shown

    async def change(self) -> None:
        """Wait for a change since the previous call, or since the start of the block."""
        await self.until(lambda: self.revision != self._reported)
        self._reported = self.revision


def _read(kv: KeyValue) -> Progress | None:
    try:
        return msgspec.json.decode(kv.value, type=Progress)
    except UNREADABLE:
        return None
