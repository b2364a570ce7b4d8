"""The versions of an elected build in the store: how they are published, found and received.

A version is three keys of one transaction: `result`, and `blob` or `folder` if it is large or a
folder. Before it is replaced, they are copied to `previous/VERSION/`, in a transaction of their own
because two results do not fit into one request. `status.py` has the keys below `result/`, among
them the stamp of a version, which names the results that were withdrawn.
"""

import asyncio
import hashlib
import logging
import shlex
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from attrs import evolve, field, frozen

from coord.client import ops
from coord.client.concurrency.shield import outlasting
from coord.client.concurrency.tasks import unless
from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse, Refused, Unavailable
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Compare, RangeReply, Reply, TxnOp
from coord.recipes.blobs import Blob, BlobStore
from coord.recipes.builds import withdrawals
from coord.recipes.builds.results import (
    BuildResults,
    conclude,
    decode_blob,
    encode_blob,
    is_on_trial,
)
from coord.recipes.builds.status import (
    ATTEMPT,
    BESIDE_RESULT,
    LISTED,
    PUBLISHED,
    RUNNING,
    UNENDED,
    WANTED,
    WITHDRAWN_MAX,
    Attempt,
    Stamp,
    Status,
)
from coord.recipes.builds.turns import Turn
from coord.recipes.election import Leadership
from coord.recipes.errors import (
    Contended,
    NotLeader,
    StorageUnavailable,
    Undecodable,
    session_ends,
)
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch
from coord.recipes.parts.threads import in_thread
from coord.recipes.parts.timer import Timer, WallTimer

T = TypeVar("T")
Load = Callable[[Path], Any]
_NAMES = (b"result", b"blob", b"folder")
_READ = (*_NAMES, PUBLISHED)
_SHOWN_BYTES = 200
_NOT_DELETED = "old results of a build were not deleted; its next leader tries again: %s"
_NOT_LISTED = (
    "coord doctor and the metrics may not find this build: %s; "
    "as root, run coord role grant ROLE readwrite %s"
)

log = logging.getLogger("coord")


def _shown(value: bytes) -> str:
    return repr(value) if len(value) <= _SHOWN_BYTES else f"<{len(value)} bytes>"


@frozen
class Built:
    """A published result.

    Attributes:
        value: the result; empty if it was asked for with `into`. For a folder, a tar archive.
        revision: the revision of its publication. Pass it as `after` for the next version.
        version: 1 for the first result of the build, 2 for the next, and so on. It is 0, like the
            revision, for the copy on disk with which a view has started.
        path: the file or folder with the result, if it was asked for with `into`.
        loaded: what `load` has returned, if it was given.
    """

    value: bytes = field(repr=_shown)
    revision: int
    version: int = 1
    path: Path | None = None
    loaded: Any = field(default=None, repr=False, eq=False)


@frozen
class Content:
    """A result as it is stored: itself, or its location and the reference to its blob."""

    value: bytes
    reference: bytes
    is_folder: bool

    @property
    def blob(self) -> Blob | None:
        """Its blob if it is large; Undecodable if the reference is damaged."""
        return decode_blob(self.reference) if self.reference else None

    @property
    def digest(self) -> str:
        """The SHA-256 of the result; of its location if the reference is damaged."""
        with suppress(Undecodable):
            if (blob := self.blob) is not None:
                return blob.sha256
        return hashlib.sha256(self.value).hexdigest()

    def is_like(self, other: "Content") -> bool:
        """Tell whether followers would get the same from both."""
        return (self.digest, self.is_folder) == (other.digest, other.is_folder)

    def writes(self, prefix: bytes) -> list[TxnOp]:
        """Return the operations that store it under a prefix."""
        result, blob, folder = (prefix + name for name in _NAMES)
        used, unused = (folder, blob) if self.is_folder else (blob, folder)
        is_plain = not (self.is_folder or self.reference)
        described = ops.delete(used) if is_plain else ops.put(used, self.reference)
        return [described, ops.delete(unused), ops.put(result, self.value)]


@frozen
class Publication:
    """A version in the store. Only a previous one can be withdrawn."""

    content: Content
    revision: int
    version: int
    stamp: Stamp
    is_withdrawn: bool = False


@frozen
class Newest:
    """One read: the newest version, how the next is going, and the revision of the read."""

    found: Publication | None
    status: Status
    revision: int

    def after(self, revision: int) -> Publication | None:
        """Return the version if it was published after a revision."""
        return self.found if self.found and self.found.revision > revision else None


Read = Callable[[], Awaitable[Newest]]


class Versions:
    """The versions of the build with the key prefix `prefix`."""

    def __init__(self, client: KeyStore, prefix: bytes, blobs: BlobStore | None) -> None:
        self.client = client
        self.prefix = prefix
        self.key = prefix + b"result"
        self.wanted_key = prefix + WANTED
        self._previous = prefix + b"previous/"
        self._has_blobs = blobs is not None
        self._results = BuildResults(prefix, blobs)
        self._has_warned = False
        self.timer: Timer = WallTimer()

    # --- finding ---

    async def newest(self) -> Newest:
        """Read the newest version."""
        beside = (ops.get(self.prefix + name) for name in BESIDE_RESULT if name not in _READ)
        reply = await self.client.txn(success=[*self._reads(), *beside])
        kvs = _kvs(reply.replies)
        return Newest(_publication(self.prefix, kvs), Status.of(self.prefix, kvs), reply.revision)

    async def published(self, after: int) -> Publication:
        """Wait for a version that was published after a revision."""
        while True:
            newest = await self.newest()
            if (found := newest.after(after)) is not None:
                return found
            with UntilCompacted():
                revision = await self._next_put(self.key, max(newest.revision, after) + 1)
                # At that revision, because the keys may have been deleted since.
                reply = await self.client.txn(success=self._reads(revision))
                if (found := _publication(self.prefix, _kvs(reply.replies))) is not None:
                    return found

    async def wished(self, after: int) -> None:
        """Wait for a wish after a revision, or until the history cannot tell any more."""
        with UntilCompacted():
            await self._next_put(self.wanted_key, after + 1)

    async def _next_put(self, key: bytes, start_revision: int) -> int:
        async with self.client.watch(key, start_revision=start_revision) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    if event.kind is EventKind.PUT:
                        return event.kv.mod_revision

    def _reads(self, revision: int = 0) -> list[TxnOp]:
        return [ops.get(self.prefix + name, revision=revision) for name in _READ]

    async def _kept(self) -> tuple[Publication | None, Publication | None]:
        """Read the newest version and the previous one, at one revision."""
        reads = [*self._reads(), ops.get(self._previous, prefix=True)]
        kvs = _kvs((await self.client.txn(success=reads)).replies)
        if (found := _publication(self.prefix, kvs)) is None:
            return None, None
        version = found.version - 1
        stamp = kvs.get(self.prefix + PUBLISHED)
        if stamp is not None and stamp.mod_revision == found.revision:  # else a slot may be stale
            slots = (
                key.removeprefix(self._previous) for key in kvs if key.startswith(self._previous)
            )
            names = (slot.partition(b"/")[0] for slot in slots)
            numbers = (int(name) for name in names if name.isdigit())
            version = max((each for each in numbers if each < found.version), default=version)
        previous = _publication(self._slot(version), kvs)
        is_withdrawn = previous is not None and previous.content.digest in found.stamp.withdrawn
        return found, previous and evolve(previous, version=version, is_withdrawn=is_withdrawn)

    def _slot(self, version: int) -> bytes:
        return b"%s%d/" % (self._previous, version)

    # --- attempting ---

    async def begin(self, attempt: Attempt, leadership: Leadership) -> None:
        """Record an attempt, or raise NotLeader. It is safe to repeat."""
        session, token = leadership._session, b"%d" % leadership.token
        writes = [
            ops.put(self.prefix + ATTEMPT, msgspec.json.encode(attempt)),
            ops.put(self.prefix + RUNNING, token, lease=session.lease),
            ops.put(self.prefix + UNENDED),
        ]
        with session_ends(session):
            if not (await self.client.txn([leadership.guard()], writes)).succeeded:
                raise NotLeader

    async def end(self, attempt: Attempt, token: int) -> None:
        """Record the end of the attempt of the leader with `token`, if it still runs."""
        runs = [ops.value(self.prefix + RUNNING, "==", b"%d" % token)]
        ending = [ops.delete(self.prefix + name) for name in (RUNNING, UNENDED)]
        cause = ops.put(self.prefix + ATTEMPT, msgspec.json.encode(attempt))
        try:
            await self.client.txn(runs, [cause, *ending])
        except Unavailable as error:
            if error.code is not ErrorCode.NO_SPACE:
                raise
            await self.client.txn(runs, ending)

    async def enlist(self) -> None:
        """Let the doctor find this build, if the user may write outside its prefix."""
        key = LISTED + self.prefix
        try:
            await self.client.txn([ops.missing(key)], [ops.put(key)])
        except Refused as error:
            if not self._has_warned:
                log.warning(_NOT_LISTED, error, shlex.quote(key.decode(errors="backslashreplace")))
            self._has_warned = True

    async def check_blobs(self, newest: Newest) -> None:
        """Tell before a computation if a large result could not be stored.

        Raises:
            StorageUnavailable: the last result was large. If that is unknown, it only warns.
        """
        found = newest.found
        is_large = newest.status.needs_storage or bool(found and found.content.reference)
        if self._has_blobs and (is_large or found is None):
            try:
                await asyncio.to_thread(self._results.check)
            except StorageUnavailable as error:
                if is_large:
                    raise
                log.warning("a result above 1 MiB will not be published: %s", error)

    # --- publishing ---

    async def store(self, result: bytes | Path, token: int) -> Content:
        """Store a result of the leader with `token`; errors as for `BuildResults.store`."""
        stored = await _transfer(partial(self._results.store, result, token))
        is_folder = isinstance(result, Path) and await asyncio.to_thread(result.is_dir)
        if isinstance(stored, Blob):
            return Content(self._results.location(stored), encode_blob(stored), is_folder)
        return Content(stored, b"", is_folder)

    async def replace(
        self,
        old: Publication | None,
        new: Content,
        took_ms: int,
        guard: Compare | None = None,
        wish: int = 0,
    ) -> Publication | None:
        """Publish a version unless another has followed `old`. It is safe to repeat.

        Args:
            old: the newest version, which is kept as the previous one. If `new` is the same,
                the present previous one stays instead, unless it was withdrawn.
            new: the next one.
            took_ms: the duration of the last computation.
            guard: that of the leader whose attempt ends with it; None for a roll-back.
            wish: the revision of the wish that it fulfils. A later wish stays.

        Returns:
            The newest version afterwards.
        """
        compare = [ops.modified(self.key, "<", (old.revision if old else 0) + 1)]
        stamp = self._stamp(old, new, took_ms, is_roll_back=guard is None)
        status: list[TxnOp] = [ops.put(self.prefix + PUBLISHED, msgspec.json.encode(stamp))]
        slot = self._slot(old.version if old else 0)
        if guard is not None:
            compare.append(guard)
            status += [ops.delete(self.prefix + name) for name in (ATTEMPT, RUNNING, UNENDED)]
        previous = None
        if old is not None and guard is not None and new.is_like(old.content):
            _, previous = await self._kept()
        if previous is not None and not previous.is_withdrawn:
            slot = self._slot(previous.version)
        elif old is not None:
            await self.client.txn(compare, old.content.writes(slot))
        writes = [
            *new.writes(self.prefix),
            *status,
            ops.delete(self._previous, range_end=slot),
            ops.delete(ops.prefix_end(slot), range_end=ops.prefix_end(self._previous)),
            ops.txn([ops.modified(self.wanted_key, "==", wish)], [ops.delete(self.wanted_key)]),
        ]
        reply = await self.client.txn(compare, [*writes, *self._reads()], self._reads())
        return _publication(self.prefix, _kvs(reply.replies[-len(_READ) :]))

    def _stamp(
        self, old: Publication | None, new: Content, took_ms: int, *, is_roll_back: bool
    ) -> Stamp:
        withdrawn = old.stamp.withdrawn if old else ()
        if old and is_roll_back:
            withdrawn += (old.content.digest,)
        published = new.digest
        withdrawn = tuple(each for each in withdrawn if each != published)[-WITHDRAWN_MAX:]
        return Stamp(self.timer.now_unix_ms(), took_ms, withdrawn)

    async def roll_back(self, version: int | None) -> Publication:
        """See `Build.roll_back`."""
        found, previous = await self._kept()
        if found is None or previous is None:
            raise Refused("this build has kept no previous version", ErrorCode.KEY_NOT_FOUND)
        if version is not None:
            if previous.is_withdrawn and version == found.version - 1:
                return found
            if version != found.version:
                raise Contended(f"the newest version is {found.version}, not {version}, and stays")
            if previous.is_withdrawn:
                detail = f"version {version - 1} was withdrawn, and no earlier one is kept"
                raise Refused(detail, ErrorCode.KEY_NOT_FOUND)
        if found.content.is_like(previous.content):
            detail = f"version {previous.version} has the same content as {found.version}"
            if version is not None:
                raise Refused(f"{detail}, and no earlier one is kept", ErrorCode.KEY_NOT_FOUND)
            log.warning("the roll-back of a build changes nothing: %s", detail)
        if (blob := previous.content.blob) is not None:
            await _transfer(partial(self._results.verify, blob))
        took_ms = found.stamp.took_ms
        try:
            newest = await self.replace(found, previous.content, took_ms)
        except MaybeDone as doubt:
            try:
                newest = await self.replace(found, previous.content, took_ms)
            except Unavailable:
                raise doubt from None
        # A builder may have published the same content, which withdraws nothing.
        if (
            newest is None
            or newest.content != previous.content
            or found.content.digest not in (newest.content.digest, *newest.stamp.withdrawn)
        ):
            raise Contended("another version was published meanwhile, and stays")
        return newest

    async def report_lost(self, revision: int) -> None:
        """Ask for a new version, if the newest is still that of `revision`."""
        unchanged = [ops.modified(self.key, "==", revision), ops.missing(self.wanted_key)]
        await self.client.txn(unchanged, [ops.put(self.wanted_key)])

    async def discard(self, content: Content) -> None:
        """Delete the blob of a result that will never be published."""
        if (blob := content.blob) is not None:
            await _deleting(partial(self._results.delete, blob))

    async def tidy(self, token: int) -> None:
        """Delete the superseded and unpublished blobs of the leaders before one that has led."""
        if self._has_blobs:
            try:
                kept = await self._kept()  # none of those can publish after this read
            except Unavailable as error:
                log.warning(_NOT_DELETED, error)
                return
            references = [each.content.reference for each in kept if each is not None]
            await _deleting(partial(self._results.delete_before, token, references))

    # --- receiving ---

    async def receive(
        self,
        found: Publication,
        path: Path | None,
        load: Load | None,
        read: Read,
        *,
        keeps_old: bool = False,
        rolled_back: asyncio.Event | None = None,
        on_failure: Callable[[Turn], Awaitable[None]] | None = None,
    ) -> Built:
        """Return a version or a later one, which `read` finds; see `Build.wait`.

        With `keeps_old`, `path` gets its earlier content back if `load` fails. `on_failure` is
        awaited after an error of `load` or of the disk, before another follower has its turn.

        Raises:
            RolledBack: `rolled_back` was set first. That ends a transfer, but waits for `load`.
        """
        if path is None:
            return await _unless(rolled_back, self._fetch(found, None, read))
        withdrawals.note(path, found.stamp.withdrawn)  # its turn may never come
        async with Turn(path) as turn:
            # Another follower may have put a later version there, which must not be undone.
            found = (await read()).found or found
            try:
                built = await _unless(rolled_back, self._fetch(found, turn, read, keeps_old))
                if keeps_old:
                    return await _loaded_or_undone(built, path, load, turn, rolled_back)
                return await loaded(built, path, load)
            except Exception as error:
                if on_failure is not None and not isinstance(error, CoordError | RolledBack):
                    await on_failure(turn)
                raise

    async def receive_previous(self, path: Path, load: Load, turn: Turn) -> Built | None:
        """Put the previous version into `path` and load it; None if it is gone or withdrawn.

        If the turn has found the newest version there, that returns afterwards: the followers that
        use it would not notice its loss.
        """
        stays = not turn.had_result
        _, previous = await self._kept()
        if previous is None or previous.is_withdrawn:
            return None
        await self._value(previous.content, turn, keeps_old=True)
        built = Built(b"", previous.revision, previous.version)
        return await _loaded_or_undone(built, path, load, turn, stays=stays)

    async def _fetch(
        self, found: Publication, turn: Turn | None, read: Read, keeps_old: bool = False
    ) -> Built:
        """Return a version, or a newer one if its blob is deleted because of that one."""
        while True:
            if turn is not None:
                withdrawals.note(turn.path, found.stamp.withdrawn, found.content.digest)
            try:
                value = await self._value(found.content, turn, keeps_old)
                return Built(value, found.revision, found.version)
            except (Undecodable, StorageUnavailable) as error:
                newer = (await read()).found
                if newer is not None and newer.revision != found.revision:
                    found = newer
                elif isinstance(error, Undecodable):
                    raise VersionLost(error, found) from error
                else:
                    raise

    async def _value(self, content: Content, turn: Turn | None, keeps_old: bool) -> bytes:
        blob = content.blob
        if turn is not None:
            await undo_killed_load(turn)
            result = blob or content.value
            ours: list[bytes | Blob] = []
            if not content.is_folder and turn.path.is_dir():
                kept = (each.content for each in await self._kept() if each is not None)
                ours = [each.blob or each.value for each in kept if each.is_folder]
            await _transfer(
                partial(self._results.save, result, content.is_folder, ours, turn, keeps_old)
            )
            return b""
        return content.value if blob is None else await asyncio.to_thread(self._results.read, blob)


class VersionLost(Undecodable):
    """The data of the newest version are damaged or gone."""

    def __init__(self, error: Undecodable, lost: Publication) -> None:
        super().__init__(f"version {lost.version} of the build is lost: {error}")
        self.revision = lost.revision


class RolledBack(Exception):
    """The version on its way to a view may have been withdrawn meanwhile."""


async def _unless(rolled_back: asyncio.Event | None, fetch: Coroutine[Any, Any, Built]) -> Built:
    built = await (fetch if rolled_back is None else unless(rolled_back.wait(), fetch, None))
    if built is None:
        raise RolledBack
    return built


async def loaded(built: Built, path: Path, load: Load | None) -> Built:
    """Return a version with its path, and with what `load` makes of that on a thread."""
    made = None if load is None else await outlasting(in_thread(partial(load, path)))
    return evolve(built, path=path, loaded=made)


async def _loaded_or_undone(
    built: Built,
    path: Path,
    load: Load | None,
    turn: Turn,
    rolled_back: asyncio.Event | None = None,
    *,
    stays: bool = True,
) -> Built:
    """Like `loaded`. A failure puts the earlier copy back, because a restart may have no other."""
    end = partial(_end_load, turn)
    try:
        built = await loaded(built, path, load)
    except asyncio.CancelledError:
        end(is_loaded=False)  # a program that exits can start no thread
        raise
    except Exception:
        await asyncio.to_thread(end, is_loaded=False)
        raise
    is_wanted = rolled_back is None or not rolled_back.is_set()
    await asyncio.to_thread(end, is_loaded=is_wanted and stays)
    if not is_wanted:
        raise RolledBack
    return built


async def undo_killed_load(turn: Turn) -> None:
    """Put the earlier copy back if a follower has died during `load`, as if that had failed."""
    if is_on_trial(turn.path) and not turn.is_borrowed:
        await asyncio.to_thread(_end_load, turn, is_loaded=False)


def _end_load(turn: Turn, is_loaded: bool) -> None:
    path = turn.path
    try:
        conclude(turn, lambda copy: not (is_loaded or withdrawals.is_withdrawn(path, (), copy)))
    except (OSError, Misuse) as error:  # the caller needs the outcome of `load`
        log.warning("the earlier copy of %s is left beside it: %s", path, error)


async def _transfer(copy: Callable[[threading.Event], T]) -> T:
    """Run `copy` on a thread; its argument is set when nobody waits for it any more."""
    given_up = threading.Event()
    try:
        return await asyncio.to_thread(copy, given_up)
    finally:
        given_up.set()


async def _deleting(delete: Callable[[], None]) -> None:
    try:
        await asyncio.to_thread(delete)
    except StorageUnavailable as error:
        log.warning(_NOT_DELETED, error)


def _kvs(replies: Iterable[Reply]) -> dict[bytes, KeyValue]:
    return {kv.key: kv for each in replies if isinstance(each, RangeReply) for kv in each.kvs}


def _publication(prefix: bytes, kvs: dict[bytes, KeyValue]) -> Publication | None:
    result, *others = (kvs.get(prefix + name) for name in _NAMES)
    if result is None:
        return None
    # A key from another transaction belongs to a result that was replaced by other means.
    blob, folder = (kv if kv and kv.mod_revision == result.mod_revision else None for kv in others)
    described = folder or blob
    content = Content(result.value, described.value if described else b"", folder is not None)
    stamp = Stamp.of(kvs.get(prefix + PUBLISHED), result.mod_revision)
    return Publication(content, result.mod_revision, result.version, stamp)
