"""View: the base class of all local copies that are updated in the background.

The invariant: either a view is up to date, or its `error` is set and has been logged. A view
survives outages, invalid values, failing callbacks and forks, and stops when its client is closed.
Its main background task follows the keys. Subclasses can add tasks, which run on the same loop
(`parts/background_loop.py`).

A patient or cached view can start during an outage. Until its first linearizable read, it has the
newer of two copies: its cache file, and the keys of any member that still answers. Revisions decide
which is newer. They also grow across a restore, so a restored member is newer than an earlier file.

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
from pathlib import Path
from types import TracebackType
from typing import Self
from weakref import WeakSet

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.client.retrying import is_closed, until_answered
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
lazy from coord.recipes.parts.view_cache import SavedCopy, ViewCache

STALE_S = 5.0  # members send news every second, and an election takes about two
_FORKED = "an asyncio view is not updated in a forked process; open a new one there"

log = logging.getLogger("coord")


class View:
    """A local copy of keys that is updated inside `async with`, and reports when it is stale."""

    _outlives_fork = True
    _starts_from_member = False  # not for views whose users act on each change, such as a latch

    def __init__(
        self,
        client: KeyStore,
        key: Text,
        *,
        prefix: bool = True,
        cache: str | os.PathLike[str] | None = None,
    ) -> None:
        self._store = client
        path = None if cache is None else Path(cache).expanduser().absolute()
        self._cache = None if path is None else ViewCache(path, ops.key_bytes(key))
        self._loaded: SavedCopy | None = None  # what the cache contained at the start
        self._mirror = Mirror(client, key, prefix=prefix)
        self._label = f"{type(self).__name__} of {ops.key_bytes(key).decode(errors='replace')!r}"
        self._moved = asyncio.Event()
        self._altered = asyncio.Event()  # like `_moved`, but not set if only the revision grows
        self._tried = asyncio.Event()  # the first read has succeeded or failed
        self._tried_member = asyncio.Event()  # so has the read of one member, or none is needed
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

        The block then starts after at most two seconds, with `error` set. A `Live`, a `Config` or a
        service's instances start with the keys of a member that still answers. Other views start
        empty. The current keys arrive later, as changes.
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
        if self._is_patient or self._cache is not None:
            await self._enter_unread()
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
        if self._cache is not None:
            await self._cache.saved()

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

    async def _until_declarable(self) -> None:
        """Wait until the view has been read, and is used in this process."""
        await self._until(lambda: self._may_stand and self._following.error is None)

    def _values_to_save(self) -> dict[str, bytes]:
        """Return the values for the cache, by name."""
        return {
            key.removeprefix(self._mirror._key).decode(errors="replace"): kv.value
            for key, kv in self._mirror.keys.items()
        }

    async def _save(self) -> None:
        """Update the cache, and wait for that."""
        self._save_soon()
        if self._cache is not None:
            await self._cache.saved()

    # --- starting ---

    async def _enter_unread(self) -> None:
        """Begin with the cached keys, if any, and wait briefly for those of the store."""
        if self._cache is not None:
            self._loaded = await asyncio.to_thread(self._cache.load)
        self._mirror._assume(self._loaded.to_keys() if self._loaded else {})
        if self._starts_from_member:
            self._mirror.revision = 0  # until the keys come from a member
        self._reset()
        consequence = ", so the cached values are used" if self._loaded else ""
        self._start(Unavailable("no member has answered yet" + consequence))
        try:
            await self._first_read()
            if not self._is_patient:
                await self._require_contents()
            await self._save()
        except BaseException:
            await View.__aexit__(self, None, None, None)
            raise

    async def _require_contents(self) -> None:
        """Raise the error of the first read, unless it is an outage and there is a copy."""

        def has_copy() -> bool:
            return self._loaded is not None or self._mirror.revision > 0

        def has_tried_all() -> bool:
            return self._tried.is_set() and self._tried_member.is_set()

        await self._until(lambda: has_copy() or has_tried_all() or not self._is_in_outage)
        error = self._end or self._following.error
        if error is not None and not (isinstance(error, Unavailable) and has_copy()):
            raise error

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
        self._tried_member = asyncio.Event()
        if failure is None or not self._starts_from_member:
            self._tried_member.set()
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
                if self._is_in_outage:
                    await self._tried_member.wait()
        self._report()

    @property
    def _is_in_outage(self) -> bool:
        return isinstance(self._following.error, Unavailable) and self._mirror._watch is None

    async def _start_from_member(self) -> None:
        """If the first read is late, read from any member. Never returns, like the other loops."""
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_READ_S / 2):
                await self._tried.wait()
        try:
            await until_answered(self._read_member, lambda _: self._end_member_attempt())
        except CoordError as error:
            if self._is_in_outage:  # for example, the permission was revoked before the outage
                self._following.fails(error)
                self._tried.set()
        self._end_member_attempt()
        await asyncio.Future()

    def _end_member_attempt(self) -> None:
        self._tried_member.set()
        self._wake()

    async def _read_member(self) -> None:
        if not self._is_in_outage:
            return
        keys, revision = await self._mirror._read_any_member()
        if self._needs(revision):
            why = "the cluster has not answered yet, so the last state of one member is used"
            self._following.error = Unavailable(why)
            self._handle(self._mirror._replace(keys, revision))

    def _needs(self, revision: int) -> bool:
        """Tell whether the outage continues, and keys at `revision` are the newest available."""
        if not self._is_in_outage:
            return False
        if self._mirror.revision or self._loaded is None:
            return revision >= self._mirror.revision
        return self._loaded.revision is not None and revision >= self._loaded.revision

    # --- following ---

    async def _run(self) -> None:
        self._watch_clock()
        loops = [loop.repeat(step) for loop, step in self._background_loops.items()]
        await first_of(
            *loops, *(() if self._tried_member.is_set() else [self._start_from_member()])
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
            self._handle(events)
            self._following.works()
            if self._has_warned:
                self._report()
            self._wake(is_progress_only=not events)

    def _handle(self, events: tuple[Event, ...]) -> None:
        if events:
            try:
                self._take(events)
            except Exception:
                log.exception("%s could not handle a change; continuing", self._label)
            self._save_soon()

    def _save_soon(self) -> None:
        mirror = self._mirror
        if self._cache is not None and mirror.revision:
            self._cache.save_soon(
                lambda: SavedCopy(mirror._key, self._values_to_save(), mirror.revision)
            )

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
            if self._cache is not None:
                self._cache = ViewCache(self._cache.path, self._mirror._key)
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
