"""Build view: keeps the newest version of a build loaded, and can compute new versions.

Guarantee: `current` is the published version, or that version is being loaded, or `error` explains
why not. This holds during outages and after restores, which can bring back an earlier version. It
also holds if a computation fails, crashes or hangs, because all views read its state (`status.py`).
Once set, `current` is only replaced by a version that was downloaded and loaded, or cleared
when the build is deleted.

What breaks it: nothing is built unless a job or a view with `compute` runs.

Cost: three watches and two leases. Each version costs a read and two writes more than `Build.wait`.

A hanging load or download is reported after a minute. If a later version is published, a load that
has run for 10 s is abandoned, and keeps running on its thread. Both limits are raised to three
times the duration of the previous load, if that is longer.
"""

import asyncio
import itertools
import logging
import math
import shlex
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from weakref import WeakValueDictionary

from coord.aliases import Duration, to_seconds
from coord.client.concurrency.tasks import first_of, unless
from coord.client.ops import Text
from coord.durations import span_text
from coord.errors import CoordError, MaybeDone, Misuse, NotDone, Refused, Unavailable
from coord.protocol.model import Event
from coord.recipes.builds import withdrawals
from coord.recipes.builds.builder import Builder, Candidacy, Compute, NotDue, display_name
from coord.recipes.builds.file_locks import FileLock
from coord.recipes.builds.loader import LoadCrashed, Loaded, Loader, LoadFailed
from coord.recipes.builds.publications import Publication
from coord.recipes.builds.server_reports import report_server
from coord.recipes.builds.status import (
    DELETED,
    SLOW_FACTOR,
    SLOW_MS_MIN,
    Server,
    Status,
    pause_after,
)
from coord.recipes.builds.versions import (
    Built,
    Load,
    VersionLost,
    Versions,
)
from coord.recipes.errors import StorageUnavailable, Undecodable
from coord.recipes.view import View

# Views with different blob stores cannot find each other's versions, and would rebuild endlessly.
REPORT_LOST_S = 300.0
START_S = 5.0  # how long a starting view waits for the newest version before it uses a local copy
OVERTAKE_S = 10.0  # how long a version may take, at least, before a later one replaces it
CLEANUP_S = 30.0
IDLE_CLEANUP_S = 600.0  # while there is only one copy, since each cleanup starts a thread
CRASHED_PAUSE_S = 60.0
_FETCH_HANGS = (
    "loading the newest version seems to hang: it has waited %s for the blob store, for load, "
    "or for another process with the same into"
)
_NOT_ASKED = "%s; this user may not request a rebuild (%s), so run coord put %s ''"

log = logging.getLogger("coord")
# By the id of a client, its last view that has timed out waiting for the first read.
_unanswered: WeakValueDictionary[int, BuildView] = WeakValueDictionary()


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
        self._versions = versions
        self._builder = builder
        self._compute = compute
        self._name = name
        self._path = path
        self._loader = None if path is None else Loader(versions, path, load)
        self._in_use: Loaded | None = None
        self._replaced: FileLock | None = None  # keeps files for requests that are still running
        self._is_trying_earlier = False
        self._reported: Built | None = None
        self._received = 0  # the revision of the version that this process has loaded
        self._lost = (0, -math.inf)  # the revision last reported as lost, and when
        self._fetching_since_ms: int | None = None
        self._fetch_took_ms = 0
        self._fetching_digest = ""
        self._overtaken = 0  # how many versions in a row were abandoned for a later one
        self._unusable: set[int] = set()  # the versions that failed since the last success
        self._retry_crashed = 0  # the revision of a version to try although it has crashed
        self._failure = ""  # the kind of the last error in receiving; its text may be data of users
        self._receiving = self._add_background_loop(self._receive)
        self._add_background_loop(self._report_to_operators)
        if compute is not None:
            self._building = self._add_background_loop(self._build)
        if path is not None:
            self._add_background_loop(self._fall_back)
            self._add_background_loop(self._remove_unused)

    @property
    def current(self) -> Built | None:
        """The loaded version, or None if there is none yet. It is usable even if `error` is set."""
        self._notice_fork()
        return self._current

    @property
    def error(self) -> CoordError | None:
        """Why `current` is missing or may be out of date, or None."""
        if (error := super().error) is None and self._current is None:
            why = (
                "the build was deleted"
                if self._is_deleted()
                else "no version has been received yet"
            )
            return Unavailable(why)
        return error

    async def wait(self, *, timeout: Duration | None = None) -> Built:
        """Return `current` as soon as there is one.

        Raises:
            TimeoutError: there is none after `timeout`. The view continues to wait for a version.
            Misuse, Unavailable: as for `until`.
        """
        await self._until_or_after(
            lambda: self._current is not None, to_seconds("timeout", timeout)
        )
        if self._current is None:
            raise TimeoutError(f"{self._label} has no version: {self.error}")
        return self._current

    async def change(self) -> Built:
        """Return `current` once it exists and differs from what the previous call returned."""
        await self.until(lambda: self._current is not None and self._current is not self._reported)
        assert self._current is not None
        self._reported = self._current
        return self._current

    @property
    def _current(self) -> Built | None:
        return None if self._in_use is None else self._in_use.built

    @property
    def _published(self) -> int:
        """The revision of the version in the store; 0 for none."""
        kv = self._mirror.keys.get(self._versions.key)
        return 0 if kv is None else kv.mod_revision

    @property
    def _deleted(self) -> int:
        """The revision of the build's last deletion; 0 for none."""
        kv = self._mirror.keys.get(self._versions.prefix + DELETED)
        return 0 if kv is None else kv.mod_revision

    def _is_deleted(self) -> bool:
        return self._deleted > self._published

    @cached_property
    def _status(self) -> Status:
        """The decoded keys. They are kept until they change, because they are read every second."""
        return Status.of(self._versions.prefix, self._mirror.keys)

    async def _first_read(self) -> None:
        """Wait briefly for the first read, unless another view of this client has timed out.

        Otherwise, a server with many builds would take minutes to start during an outage.
        """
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
            return Unavailable("the published version was deleted from the cluster")
        if self._current and not self._current.revision:
            return Unavailable("a local copy is in use until the newest version has loaded")
        return None

    def _hung_ms(self) -> int:
        """Return how long the running download and load have taken if they seem to hang, or 0."""
        if (since_ms := self._fetching_since_ms) is None:
            return 0
        waited_ms = self._versions.timer.now_unix_ms() - since_ms
        return waited_ms if waited_ms > max(SLOW_MS_MIN, SLOW_FACTOR * self._fetch_took_ms) else 0

    def _watch_clock(self) -> None:
        super()._watch_clock()
        if self._hung_ms():  # also if it has another error already
            self._wake()

    def _reset(self) -> None:
        vars(self).pop("_status", None)

    def _take(self, events: tuple[Event, ...]) -> None:
        self._reset()
        if self._current and self._current.revision < self._deleted:
            self._in_use = self._replaced = self._reported = None
            self._received = 0
        if self._path is not None:  # now, because the download may hang or the cluster may fail
            withdrawals.note(self._path, self._status.stamp.withdrawn)
        if self._following.error is None:
            self._report()

    def _forked(self) -> None:
        super()._forked()
        self._failure = ""
        self._received = 0  # connections and threads of `loaded` do not work in a child
        self._is_trying_earlier = False
        self._fetching_since_ms = None
        self._fetching_digest = ""

    # --- background loops ---

    async def _build(self) -> None:
        """Wait until a version is needed, and then take part in one election."""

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
        """Join the election once. Return the revision at which no version was due any more."""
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
        """Wait until the published version differs from the loaded one, and try to load it."""

        def is_behind() -> bool:
            return self._published not in (0, self._received)

        if not is_behind():
            self._failure = ""
            self._receiving.works()
            await self._until(is_behind)
        tried = self._published
        publication = (await self._versions.newest()).found
        if publication is None:
            raise Unavailable("the published version was deleted from the cluster")
        try:
            loaded = await unless(self._until_obsolete(publication), self._fetch(publication), None)
        except Exception as error:
            if isinstance(error, NotDone | MaybeDone) and not isinstance(error, StorageUnavailable):
                raise  # a cluster error, which the background loop retries
            await first_of(
                self._recover(error, publication), self.until(lambda: self._published != tried)
            )
            return
        if loaded is None or self._is_withdrawn(publication):
            log.info("%s abandons version %d for a later one", self._label, publication.version)
            return
        self._received = publication.revision
        self._failure = ""
        self._overtaken = 0
        self._unusable.clear()
        self._use(loaded)
        self._receiving.works()
        await self.until(lambda: self._mirror.revision >= publication.revision)

    def _use(self, loaded: Loaded) -> None:
        self._replaced = self._in_use.lock if self._in_use else None
        self._in_use = loaded
        self._changed()

    def _is_withdrawn(self, publication: Publication) -> bool:
        status = self._status
        return publication.revision < self._deleted or (
            status.revision > publication.revision
            and publication.content.digest in status.stamp.withdrawn
        )

    async def _until_obsolete(self, publication: Publication) -> None:
        """Return when a version is withdrawn, or takes too long while a later one is waiting."""
        # The time doubles, so a view finishes even if versions come faster than it loads them.
        usual_s = max(OVERTAKE_S, SLOW_FACTOR * self._fetch_took_ms / 1000)
        await self._until_or_after(
            lambda: self._is_withdrawn(publication), usual_s * 2**self._overtaken
        )
        await self.until(
            lambda: self._published not in (0, publication.revision) or self._is_deleted()
        )
        self._overtaken += not self._is_withdrawn(publication)

    async def _until_or_after(self, holds: Callable[[], bool], timeout_s: float | None) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.until(holds)

    async def _fetch(self, publication: Publication) -> Loaded:
        began_ms = self._fetching_since_ms = self._versions.timer.now_unix_ms()
        self._fetching_digest = publication.content.digest
        try:
            loaded = await self._load(publication)
        except Undecodable as error:
            lost = VersionLost(error, publication)
            await self._report_lost(lost)
            raise lost from error
        finally:
            self._fetching_since_ms = None
            self._fetching_digest = ""
            self._wake()  # it may have been reported as hanging
        self._fetch_took_ms = self._versions.timer.now_unix_ms() - began_ms
        return loaded

    async def _load(self, publication: Publication) -> Loaded:
        if self._loader is None:
            built = Built(
                await self._versions.value(publication.content),
                publication.revision,
                publication.version,
            )
            return Loaded(built, publication.version, publication.content.digest)
        is_serving = self._in_use is not None
        return await self._loader.load(
            publication,
            lambda: self._status.version,
            is_serving=is_serving,
            despite_crashes=not is_serving and self._retry_crashed == publication.revision,
        )

    async def _recover(self, error: Exception, failed: Publication) -> None:
        """Report why the newest version failed, use an earlier one, and wait for the next try."""
        cause = error.__cause__ if isinstance(error, LoadFailed) else error
        self._failure = type(cause).__name__
        self._wake()
        if not isinstance(error, CoordError):
            text = "%s failed to load version %d, and will retry"
            log.error(text, self._label, failed.version, exc_info=cause)
            error = Unavailable(f"loading the newest version has failed with {cause!r}")
            error.__cause__ = cause
            self._unusable.add(failed.version)
        pause_s = pause_after(self._receiving.failures)
        self._receiving.fails(error)
        await self._use_earlier()
        await asyncio.sleep(CRASHED_PAUSE_S if isinstance(cause, LoadCrashed) else pause_s)
        if isinstance(cause, LoadCrashed):  # a process without any version has nothing to lose
            self._retry_crashed = failed.revision

    async def _use_earlier(self) -> None:
        """Load the newest earlier version that works, if it is better than the one in use."""
        if self._loader is None:
            return
        self._is_trying_earlier = True
        try:
            for earlier in (await self._versions.history()).alternatives:
                if not self._is_improvement(earlier):
                    continue
                try:
                    loaded = await self._load(earlier)
                except Exception:
                    log.exception("%s cannot use version %d either", self._label, earlier.version)
                    self._unusable.add(earlier.version)
                    continue
                if self._is_improvement(earlier):
                    self._use(loaded)
        finally:
            self._is_trying_earlier = False
            self._wake()

    def _is_improvement(self, earlier: Publication) -> bool:
        in_use = self._in_use
        if self._is_withdrawn(earlier):
            return False
        if in_use is None:
            return True
        is_better = (
            in_use.version < earlier.version or in_use.digest in self._status.stamp.withdrawn
        )
        return is_better and earlier.version not in self._unusable

    async def _report_to_operators(self) -> None:
        def describe() -> Server:
            problem = self._failure or ("seems to hang" if self._hung_ms() else "")
            return Server(name, self._in_use.version if self._in_use else 0, problem)

        name = display_name(self._name)
        await report_server(self._versions, describe, self._until)

    async def _report_lost(self, lost: VersionLost) -> None:
        """Request a rebuild of a lost version; of a later one only after REPORT_LOST_S."""
        revision = lost.revision
        now_s = asyncio.get_running_loop().time()
        (last, last_s) = self._lost
        if revision <= last or now_s >= last_s + REPORT_LOST_S:  # earlier: after a restore
            try:
                await self._versions.report_lost(revision)
            except Refused as error:  # builders that have a copy notice nothing
                key = shlex.quote(self._versions.wanted_key.decode(errors="backslashreplace"))
                raise Undecodable(_NOT_ASKED % (lost, error, key)) from lost
            self._lost = (max(revision, last), now_s)

    async def _fall_back(self) -> None:
        """Start with the last good local copy if no published version is available soon."""

        def is_out_of_reach() -> bool:
            # If a version is published, ignore failures to compute the next: it can still load.
            why = View._why_stale(self) if self._published else self._why_stale()
            return why is not None and not self._is_trying_earlier

        await super()._first_read()  # in full, since it delays no other view
        for failures in itertools.count():
            await self.until(lambda: bool(self._published) or is_out_of_reach())
            await self._until_or_after(is_out_of_reach, START_S)
            if self._in_use is not None:
                break
            await first_of(self._start_with_older(), self.until(lambda: self._in_use is not None))
            await asyncio.sleep(pause_after(failures))
        await asyncio.Event().wait()

    async def _start_with_older(self) -> None:
        assert self._loader is not None
        if self._deleted:  # the copy may be older than the deletion
            return
        # Loading the same content a second time would only double the memory.
        being_loaded = "" if self._hung_ms() else self._fetching_digest
        try:
            loaded = await self._loader.load_last_good(unless_digest=being_loaded)
            if loaded is None or loaded.digest in self._status.stamp.withdrawn:
                if self._hung_ms():
                    await self._use_earlier()
            elif self._in_use is None and not self._deleted:
                self._use(loaded)
        except Exception:
            log.exception("%s cannot use the local copy of %s", self._label, self._path)

    async def _remove_unused(self) -> None:
        """After CLEANUP_S, delete unused copies, and the replaced one if no version has arrived."""
        assert self._loader is not None
        received = self._received
        deleted = self._deleted
        if self._is_deleted():
            await self._loader.remove_all(self._is_deleted)
        with suppress(TimeoutError):
            async with asyncio.timeout(CLEANUP_S):
                await self._until(lambda: self._deleted != deleted)
        if self._received == received:
            self._replaced = None
        if not (published := self._published):
            return
        copy_count = await self._loader.remove_unused(self._status.version)
        if copy_count == 1 and received == published:
            with suppress(TimeoutError):
                async with asyncio.timeout(IDLE_CLEANUP_S):
                    await self._until(
                        lambda: (self._published, self._deleted) != (published, deleted)
                    )
