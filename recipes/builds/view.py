"""Build view: has the newest version of an elected build at hand, and builds one when it is needed.

Guarantee: `current` is the version in the store, or is about to be, or `error` says why not. That
holds through outages, restores (after which it may be an earlier version), and computations that
fail, crash or hang anywhere: the store tells every view of those (`status.py`).
Once set, it is only ever replaced by a version that was received and loaded.

What breaks it: without a view that has `compute`, nobody builds.

Cost: one read and one watch, and for each version what `Build.take_part` or `Build.wait` costs.
"""

import asyncio
import itertools
import logging
import math
import secrets
import shlex
import traceback
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, cast
from weakref import WeakValueDictionary

from coord.client.ops import Text
from coord.durations import span_text
from coord.errors import CoordError, MaybeDone, Misuse, NotDone, Refused, Unavailable
from coord.protocol.model import Event
from coord.recipes.builds import withdrawals
from coord.recipes.builds.builder import Builder, Candidacy, Compute, NotDue, shown
from coord.recipes.builds.status import BEHIND, SLOW_FACTOR, SLOW_MS_MIN, Status, pause_after
from coord.recipes.builds.targets import has_content
from coord.recipes.builds.turns import Turn
from coord.recipes.builds.versions import (
    Built,
    Load,
    Publication,
    RolledBack,
    VersionLost,
    Versions,
    loaded,
    undo_killed_load,
)
from coord.recipes.errors import StorageUnavailable, Undecodable
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.presence import Presence
from coord.recipes.view import View

# Followers with different blob stores find each other's versions lost, and would never rest.
REPORT_LOST_S = 300.0
_FETCH_HANGS = (
    "receiving the newest version seems to hang: it has waited %s for the blob store, for load, "
    "or for another follower with the same into"
)
_NOT_ASKED = "%s; this view may not ask for another (%s), so run coord put %s ''"
_NOT_TOLD = (
    "%s cannot tell coord doctor that it is behind: %s; "
    "as root, run coord role grant ROLE readwrite --prefix %s"
)

log = logging.getLogger("coord")
# By the id of a client, its last view that has waited in vain for the first read.
_unanswered: "WeakValueDictionary[int, BuildView]" = WeakValueDictionary()


class _LoadFailed(Exception):
    """Has the error of `load` as its cause, so that it is not taken for one of the cluster."""


def _loading(load: Load, path: Path) -> Any:
    try:
        return load(path)
    except Exception as error:
        _clear_locals(error)  # or each try keeps a half-loaded version until a full collection
        raise _LoadFailed from error


def _clear_locals(error: BaseException | None) -> None:
    seen = set[int]()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        traceback.clear_frames(error.__traceback__)
        error = error.__cause__ or error.__context__


class BuildView(View):
    """The newest version of a build, kept up to date. Created by `Build.follow`."""

    def __init__(
        self,
        versions: Versions,
        builder: Builder,
        compute: Compute | None,
        name: Text,
        path: Path | None,
        load: Load | None,
    ) -> None:
        super().__init__(versions.client, versions.key)
        self._label = f"Build of {versions.prefix.decode(errors='replace')!r}"
        self._is_patient = True
        self._versions, self._builder = versions, builder
        self._compute, self._name, self._path = compute, name, path
        self._load = load and partial(_loading, load)
        self._current: Built | None = None
        self._reported: Built | None = None
        self._received = 0  # the revision of the version that this process has loaded
        self._lost = (0, -math.inf)  # the revision last reported as lost, and when
        self._fetching_since_ms: int | None = None
        self._fetch_took_ms = 0
        self._on_its_way: tuple[Publication, asyncio.Event] | None = None
        self._failure = ""  # the kind of the last error in receiving; its text may be data of users
        self._receiving = self._add_duty(self._receive)
        self._telling = self._add_duty(self._tell)
        if compute is not None:
            self._building = self._add_duty(self._build)
        if path is not None:
            self._add_duty(self._fall_back)

    @property
    def current(self) -> Built | None:
        """The version to use, or None before the first. It stays while `error` is set."""
        self._notice_fork()
        return self._current

    @property
    def error(self) -> CoordError | None:
        """Why `current` is missing or may be out of date, or None."""
        if (error := super().error) is None and self._current is None:
            return Unavailable("no version has been received yet")
        return error

    async def wait(self) -> Built:
        """Return `current` as soon as there is one. Errors as for `until`."""
        await self.until(lambda: self._current is not None)
        assert self._current is not None
        return self._current

    async def change(self) -> Built:
        """Wait until `current` differs from the last result, or at first until there is one."""
        await self.until(lambda: self._current is not self._reported)
        assert self._current is not None
        self._reported = self._current
        return self._current

    @property
    def _published(self) -> int:
        """The revision of the version in the store; 0 for none."""
        kv = self._mirror.keys.get(self._versions.key)
        return 0 if kv is None else kv.mod_revision

    @property
    def _status(self) -> Status:
        return Status.of(self._versions.prefix, self._mirror.keys)

    async def _first_read(self) -> None:
        """Wait once for each outage, or a server with many builds would take minutes to start."""
        other = _unanswered.get(id(self._store))
        if other is None or other._task is None or other._following.error is None:
            await super()._first_read()
            if not self._tried.is_set():
                _unanswered[id(self._store)] = self

    def _why_stale(self) -> CoordError | None:
        if (error := super()._why_stale()) is not None:
            return error
        now_ms = self._versions.timer.now_unix_ms()
        if trouble := self._status.trouble(now_ms):
            return Unavailable(f"computing a new version {trouble}")
        if hung_ms := self._hung_ms():
            return Unavailable(_FETCH_HANGS % span_text(hung_ms))
        if self._current and not self._published:
            return Unavailable("the store has no version any more")
        return None

    def _hung_ms(self) -> int:
        """Return for how long a version has been on its way, if that is too long; else 0."""
        if (since_ms := self._fetching_since_ms) is None:
            return 0
        waited_ms = self._versions.timer.now_unix_ms() - since_ms
        return waited_ms if waited_ms > max(SLOW_MS_MIN, SLOW_FACTOR * self._fetch_took_ms) else 0

    def _watch_clock(self) -> None:
        super()._watch_clock()
        if self._hung_ms():  # also if it has another error already
            self._wake()

    def _take(self, events: tuple[Event, ...]) -> None:
        if self._path is not None:  # at once: receiving may hang, or the cluster go away
            withdrawals.note(self._path, self._status.stamp.withdrawn)
        self._notice_roll_back()
        if self._following.error is None:
            self._report()

    def _notice_roll_back(self) -> None:
        """Stop receiving after any new withdrawal: it may have gone on to a later version."""
        if self._on_its_way is not None:
            found, rolled_back = self._on_its_way
            withdrawn = set(self._status.stamp.withdrawn).difference(found.stamp.withdrawn)
            if withdrawn and self._published > found.revision:
                rolled_back.set()

    def _forked(self) -> None:
        self._failure = ""
        self._received = 0  # connections and threads of `loaded` do not work in a child
        self._fetching_since_ms = self._on_its_way = None

    # --- duties ---

    async def _build(self) -> None:
        def is_due() -> bool:
            return self._following.error is None and self._status.is_due

        await self._until_candidate()
        if not is_due():
            self._building.works()
            await self.until(is_due)
        revision = await self._take_part()
        self._building.works()
        await self.until(lambda: self._mirror.revision >= revision or not is_due())

    async def _take_part(self) -> int:
        """Stand for election once. Return the revision at which no version was due any more."""
        assert self._compute is not None
        candidacy = Candidacy(self._compute, self._name, self._published, is_of_view=True)
        try:
            async with self._builder.patient_session() as session:
                return (await self._builder.obtain(session, candidacy)).revision
        except NotDue as over:
            return over.revision
        except Exception as error:
            if error is candidacy.failure:  # the store has it, and the next leader pauses
                log.exception("%s failed computing a new version", self._label)
                return 0
            if isinstance(error, Misuse):  # as after a restore; it must not end the view
                raise Unavailable(str(error)) from error
            raise

    async def _receive(self) -> None:
        def is_behind() -> bool:
            return self._published not in (0, self._received)

        if not is_behind():
            self._failure = ""
            self._receiving.works()
            await self.until(is_behind)
        tried = self._published
        try:
            revision = await self._fetch()
        except RolledBack:
            log.info("%s drops the version that it was receiving, after a roll-back", self._label)
        except Exception as error:
            if isinstance(error, NotDone | MaybeDone) and not isinstance(error, StorageUnavailable):
                raise  # of the cluster, and repeated soon
            await self._rest_after(error, tried)
        else:
            self._failure = ""
            self._receiving.works()
            self._wake()
            await self.until(lambda: self._mirror.revision >= revision)

    async def _rest_after(self, error: Exception, tried: int) -> None:
        """Note a failure to receive, and wait for some time or for another version than `tried`."""
        cause = error.__cause__ if isinstance(error, _LoadFailed) else error
        self._failure = type(cause).__name__
        if not isinstance(error, CoordError):
            text = "%s failed loading the newest version, and tries again"
            log.error(text, self._label, exc_info=cause)
            error = Unavailable(f"loading the newest version has failed with {cause!r}")
            error.__cause__ = cause
        pause_s = pause_after(self._receiving.failures)
        self._receiving.fails(error)
        with suppress(TimeoutError):
            async with asyncio.timeout(pause_s):
                await self.until(lambda: self._published != tried)

    async def _tell(self) -> None:
        """Keep a key for the doctor while receiving fails or hangs. A sound view writes nothing."""

        def trouble() -> str:
            return self._failure or ("seems to hang" if self._hung_ms() else "")

        self._telling.works()
        await self.until(lambda: bool(trouble()))
        told, prefix = trouble(), self._versions.prefix + BEHIND
        key, value = prefix + secrets.token_hex(8).encode(), f"{shown(self._name)} ({told})"
        try:
            await self._versions.enlist()
            async with Presence(cast("SessionStore", self._store), key, value):
                await self.until(lambda: trouble() != told)
        except Refused as error:
            place = shlex.quote(prefix.decode(errors="backslashreplace"))
            log.warning(_NOT_TOLD, self._label, error, place)
            await self.until(lambda: not trouble())

    async def _fetch(self) -> int:
        versions = self._versions
        newest = await versions.newest()
        if newest.found is None:
            raise Unavailable("its version was deleted")
        began_ms = self._fetching_since_ms = versions.timer.now_unix_ms()
        rolled_back = asyncio.Event()
        self._on_its_way = (newest.found, rolled_back)
        self._notice_roll_back()
        try:
            built = await versions.receive(
                newest.found,
                self._path,
                self._load,
                versions.newest,
                keeps_old=self._load is not None,
                rolled_back=rolled_back,
                on_failure=self._begin_with_previous,
            )
        except VersionLost as lost:
            await self._report_lost(lost)
            raise
        finally:
            self._fetching_since_ms = self._on_its_way = None
        self._fetch_took_ms = versions.timer.now_unix_ms() - began_ms
        self._current, self._received = built, built.revision
        return built.revision

    async def _begin_with_previous(self, turn: Turn) -> None:
        """Use what the running views have kept, or a restart would end the service."""
        if self._current is None and self._path is not None and self._load is not None:
            try:
                built = await self._versions.receive_previous(self._path, self._load, turn)
            except Exception:
                log.exception("%s cannot use the previous version", self._label)
            else:
                self._current = built or self._current

    async def _report_lost(self, lost: VersionLost) -> None:
        revision = lost.revision
        now_s, (last, last_s) = asyncio.get_running_loop().time(), self._lost
        if revision <= last or now_s >= last_s + REPORT_LOST_S:  # earlier: after a restore
            try:
                await self._versions.report_lost(revision)
            except Refused as error:  # builders that have a copy notice nothing
                key = shlex.quote(self._versions.wanted_key.decode(errors="backslashreplace"))
                raise Undecodable(_NOT_ASKED % (lost, error, key)) from lost
            self._lost = (max(revision, last), now_s)

    async def _fall_back(self) -> None:
        """Use the copy that an earlier run has left, if the first version cannot be had."""

        def is_out_of_reach() -> bool:
            # Trouble with the next version does not keep the published one from arriving.
            why = View._why_stale(self) if self._published else self._why_stale()
            return self._current is None and (why is not None or self._hung_ms() > 0)

        assert self._path is not None
        await super()._first_read()  # in full, since it delays no other view
        for failures in itertools.count():
            await self.until(is_out_of_reach)
            try:
                # A version is received in a turn too, so it is later.
                async with Turn(self._path, borrows=True) as turn:
                    await undo_killed_load(turn)
                    if self._current is None and has_content(self._path):
                        await self._begin_with_copy(self._path)
                break
            except Exception:
                log.exception("%s cannot use the copy in %s", self._label, self._path)
            await asyncio.sleep(pause_after(failures))
        await asyncio.Event().wait()

    async def _begin_with_copy(self, path: Path) -> None:
        if await asyncio.to_thread(withdrawals.is_withdrawn, path, self._status.stamp.withdrawn):
            log.error("%s does not use the copy in %s, which was withdrawn", self._label, path)
        else:
            self._current = await loaded(Built(b"", 0, 0), path, self._load)
            self._wake()
