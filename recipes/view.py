"""View: the base class of all local copies that are updated in the background.

The invariant: either a view is up to date, or its `error` is set and has been logged. A view
survives outages, invalid values, failing callbacks and forks, and stops when its client is closed.
Its main background task follows the keys. Subclasses can add tasks, which run on the same loop
(`parts/background_loop.py`).

In a forked child, the views of a blocking client resume immediately. They join an election only
when they are first used there, because most children, such as pool processes, must never become the
leader. A process forked by a build's computation counts as part of that computation. Its views
resume only when first used, and never join an election.
"""

import asyncio
import functools
import logging
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import timedelta
from types import TracebackType
from typing import Self
from weakref import WeakSet

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.client.retrying import is_closed
from coord.errors import CoordError, ErrorCode, Misuse, Unavailable
from coord.process import forks as process
from coord.protocol.model import Event, KeyValue
from coord.recipes.mirror import FIRST_READ_S as FIRST_READ_S
from coord.recipes.mirror import Mirror
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.handlers import Handlers
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.threads import is_computing
lazy from coord.client.concurrency.portal import Portal

STALE_S = 5.0  # members send news every second, and an election takes about two
_FORKED = "an asyncio view is not updated in a forked process; open a new one there"

log = logging.getLogger("coord")


class View:
    """A local copy of keys that is updated inside `async with`, and reports when it is stale."""

    _outlives_fork = True

    def __init__(self, client: KeyStore, key: Text, *, prefix: bool = True) -> None:
        self._store = client
        self._mirror = Mirror(client, key, prefix=prefix)
        self._label = f"{type(self).__name__} of {ops.key_bytes(key).decode(errors='replace')!r}"
        self._moved = asyncio.Event()
        self._altered = asyncio.Event()  # like `_moved`, but not set if only the revision grows
        self._tried = asyncio.Event()  # the first read has succeeded or failed
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._end: CoordError | None = None  # why it has stopped
        self._background_loops: dict[BackgroundLoop, Callable[[], Awaitable[None]]] = {}
        self._following = self._add_background_loop(self._follow)
        self._calls = Handlers()
        self._is_patient = False
        self._has_warned = False
        self._task_pid = 0
        self._pid = 0  # the process that opened it, or has used it since a fork; 0 if closed
        self._may_stand = True  # whether it may join an election in this process
        self._is_in_computation = False  # whether a build's computation forked this process

    @property
    def revision(self) -> int:
        """The revision up to which changes are known."""
        self._notice_fork()
        return self._mirror.revision

    @property
    def staleness(self) -> timedelta:
        """The time since the last message from the cluster; normally below about a second."""
        self._notice_fork()
        return self._mirror.staleness

    @property
    def error(self) -> CoordError | None:
        """Why the contents may be out of date, or None.

        Five seconds without a message from the cluster count as an error.
        """
        self._notice_fork()
        return self._why_stale()

    def patient(self) -> Self:
        """Let `async with` succeed while the cluster is unreachable, and return this view.

        The block then starts after at most two seconds, with an empty view and `error` set. The
        keys arrive later, as changes.
        """
        self._is_patient = True
        return self

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true. It is checked whenever the contents or `error` change.

        Raises:
            Misuse: the view is not open, or the store belongs to another cluster now.
            Unavailable: the client was closed.
        """
        check_callback("holds", holds)
        await self._until(holds, on_progress=True)

    async def _until(self, holds: Callable[[], bool], *, on_progress: bool = False) -> None:
        """Like `until`, but by default an idle view does not check `holds` every second."""
        while not holds():
            if self._task is None or self._task_pid != process.pid:
                raise Misuse(
                    f"{self._label} is not open in this process; use it inside its `with` or "
                    "`async with` block"
                )
            if self._task.done():
                self._task.result()
            await (self._moved if on_progress else self._altered).wait()

    async def __aenter__(self) -> Self:
        if self._is_patient:
            await self._enter_unread({}, "no member has answered yet")
        else:
            await self._mirror.__aenter__()
            self._reset()
            self._start(None)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        task = self._task
        self._task = None
        self._pid = 0
        self._end = Unavailable(f"{self._label} is closed", ErrorCode.STOPPING)
        _open.discard(self)
        if task is None or self._task_pid != process.pid:
            return
        task.cancel()
        await asyncio.wait((task,))
        await self._mirror.__aexit__(kind, error, trace)
        await self._calls.close()

    # --- for subclasses ---

    @property
    def _keys(self) -> Mapping[bytes, KeyValue]:
        self._notice_fork()
        return self._mirror.keys

    def _reset(self) -> None:
        """Derive everything from the keys of the mirror."""

    def _take(self, events: tuple[Event, ...]) -> None:
        """Handle changes that the mirror has just applied."""

    def _add_background_loop(self, step: Callable[[], Awaitable[None]]) -> BackgroundLoop:
        """Have `step` repeated while the view is open. Its errors are those of the view."""
        background_loop = BackgroundLoop(changed=self._changed)
        self._background_loops[background_loop] = step
        return background_loop

    async def _until_candidate(self) -> None:
        """Wait until this view may stand for election in this process."""
        await self.until(lambda: self._may_stand)

    async def _enter_unread(self, keys: Mapping[bytes, KeyValue], why: str) -> None:
        """Begin with these keys, and wait briefly for those of the store."""
        self._mirror._assume(keys)
        self._reset()
        self._start(Unavailable(why))
        try:
            await self._first_read()
        except BaseException:
            await View.__aexit__(self, None, None, None)
            raise

    def _start(self, failure: CoordError | None) -> None:
        """Follow in the background. With a `failure`, the mirror has yet to be read."""
        for background_loop in self._background_loops:
            background_loop.error = None
            background_loop.failures = 0
        self._following.error = failure
        self._end = None
        self._has_warned = False
        self._calls = Handlers()
        self._moved, self._tried = asyncio.Event(), asyncio.Event()
        self._altered = asyncio.Event()
        self._task_pid = process.pid
        if not self._pid:  # it is entered, not restarted
            self._pid = process.pid
            self._may_stand = True
            self._is_in_computation = False
        if hasattr(self._store, "_find_portal"):
            _watch_forks()
            _open.add(self)
        self._task = asyncio.create_task(self._run(), name="live view")
        self._task.add_done_callback(self._ended)

    async def _first_read(self) -> None:
        """Wait briefly for the first read after `_start`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_READ_S):
                await self._tried.wait()
        self._report()

    # --- following ---

    async def _run(self) -> None:
        self._watch_clock()
        await first_of(
            *(
                background_loop.repeat(step)
                for background_loop, step in self._background_loops.items()
            )
        )

    async def _follow(self) -> None:
        while True:
            if self._calls.is_full:
                self._following.fails(Unavailable("its handlers are too far behind"))
                await self._calls.room()
                self._following.works()
            try:
                events = await self._mirror._next()
            finally:
                self._tried.set()
            try:
                if events:
                    self._take(events)
            except Exception:
                log.exception("%s could not handle a change; continuing", self._label)
            self._following.works()
            if self._has_warned:
                self._report()
            self._wake(is_progress_only=not events)

    def _changed(self) -> None:
        self._report()
        self._wake()

    def _ended(self, task: asyncio.Task[None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        error = None if task.cancelled() else task.exception()
        if error is not None:
            stopped = Unavailable(f"it has stopped: {error!r}")
            self._end = error if isinstance(error, CoordError) else stopped
            if not is_closed(self._end):
                log.warning("%s has stopped: %r", self._label, error)
        self._wake()

    def _wake(self, *, is_progress_only: bool = False) -> None:
        self._moved.set()
        self._moved = asyncio.Event()
        if not is_progress_only:
            self._altered.set()
            self._altered = asyncio.Event()

    def _watch_clock(self) -> None:
        """Check regularly for staleness, because a watch raises nothing during an outage."""
        pause_s = STALE_S / 5
        if self._timer is not None:
            self._report()
        elif self._following.error is not None:  # the first read is not late yet
            pause_s = FIRST_READ_S
        if self._mirror._hears_news:
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._watch_clock)

    def _why_stale(self) -> CoordError | None:
        for error in (
            self._end,
            *(background_loop.error for background_loop in self._background_loops),
        ):
            if error is not None:
                return error
        silent_s = self._mirror.staleness.total_seconds()
        if silent_s < STALE_S:
            return None
        return Unavailable(f"no message from the cluster for {silent_s:.0f} s", ErrorCode.TIMED_OUT)

    def _report(self) -> None:
        """Log the beginning and the end of staleness, once each."""
        error = self._why_stale()
        if self._task is None or self._has_warned == (error is not None):  # None: it is closing
            return
        self._has_warned = error is not None
        if error is None:
            log.info("%s is up to date again", self._label)
        else:
            log.warning("%s may be out of date: %s", self._label, error)
        self._wake()

    # --- forks ---

    def _notice_fork(self) -> None:
        """Note the first use in a forked child. Every read calls this first, on any thread."""
        if self._pid in (process.pid, 0):
            return
        if (portal := self._find_portal()) is None:
            self._pid, self._end = process.pid, Misuse(_FORKED)
            log.warning("%s may be out of date: %s", self._label, _FORKED)
        elif portal.is_running_here:  # in a callback, which cannot wait
            self._begin_use()
        else:
            portal.run(self._first_use())

    def _find_portal(self) -> Portal | None:
        """Return the thread of a blocking client that is still open."""
        find = getattr(self._store, "_find_portal", None)
        portal: Portal | None = None if find is None else find()
        return portal if portal is not None and portal.alive else None

    async def _first_use(self) -> None:
        self._begin_use()
        await self._first_read()
        self._pid = self._pid and process.pid

    def _begin_use(self) -> None:
        self._restart()
        if not (self._may_stand or self._is_in_computation):
            self._may_stand = True
            self._wake()

    def _restart(self) -> None:
        """Restart the background task in a forked child, keeping the inherited keys."""
        if self._pid and self._task_pid != process.pid:
            self._may_stand = False
            process.keep_inherited(dict(vars(self)), dict(vars(self._mirror)))
            self._timer = None
            self._mirror._assume(self._mirror.keys)
            self._start(Unavailable("it has not been read since the fork"))
            self._forked()

    def _forked(self) -> None:
        """Take over in a child. The fork may have come in the middle of `_take`."""
        self._reset()


_open: WeakSet[View] = WeakSet()


@functools.cache
def _watch_forks() -> None:
    """Register the fork hook. Not done at import, because the transport's hooks must run first."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=_follow_in_child)


def _follow_in_child() -> None:
    for view in list(_open):
        if is_computing.get():
            view._is_in_computation = True
        elif (portal := view._find_portal()) is not None:
            portal.call_soon(view._restart)
