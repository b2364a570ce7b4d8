"""The versions of an elected build in the store: how they are published, found and received.

One transaction writes a version: the key `result`, plus `blob` for a large file or `folder` for a
folder. Before a version is replaced, these keys are copied to `previous/VERSION/`. That takes a
separate transaction, because two results do not fit into one request. `status.py` describes the
keys under `result/`, including the Stamp, which lists the withdrawn results.

The keys under a build's prefix:

- `result`: the newest result, or its path or URL if it is large
- `blob`, `folder`: the name, size and hash of a large file or folder; `folder` is empty if the
  archive is in `result`
- `previous/VERSION/`: the same keys for an earlier version, and its time in `stamp`
- `servers/`, `behind/`: the reports of views; see `server_keys.py`
- `builder`: the job and claim of the last builder, with `@app.build`
- `line/`: the election, without workers
"""

import asyncio
import errno
import logging
import shlex
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from attrs import evolve, field, frozen

from coord.client import ops
from coord.client.concurrency.shield import outlasting
from coord.errors import ErrorCode, MaybeDone, Misuse, Refused, Unavailable
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Compare, RangeReply, Reply, TxnOp
from coord.recipes.blobs import Blob, BlobStore
from coord.recipes.builds import withdrawals
from coord.recipes.builds.history import History
from coord.recipes.builds.path_locks import PathLock
from coord.recipes.builds.publications import (
    NAMES,
    SLOT_STAMP,
    Content,
    Publication,
    publication_in,
)
from coord.recipes.builds.results import (
    BuildResults,
    encode_blob,
    has_result,
    save,
)
from coord.recipes.builds.status import (
    ATTEMPT,
    BESIDE_RESULT,
    LAST_REPORTS,
    LISTED,
    PUBLISHED,
    ROLLBACK,
    RUNNING,
    SERVERS,
    UNFINISHED,
    WANTED,
    WITHDRAWN_MAX,
    Attempt,
    Rollback,
    Server,
    Stamp,
    Status,
    decode_or_none,
)
from coord.recipes.builds.targets import mode_of
from coord.recipes.builds.transfers import abandon_on_exit, on_disk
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

Load = Callable[[Path], Any]
_READ = (*NAMES, PUBLISHED)
_SHOWN_BYTES = 200
_NOT_DELETED = "cannot delete old results of a build; the next builder will retry: %s"
_WITHDRAWN = (
    "the result has the same bytes as a version that a rollback withdrew, so it is not published; "
    "fix its input, or allow all withdrawn results again with coord del %s"
)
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
        value: the result, or empty if you passed `into`. For a folder, a tar archive.
        revision: the revision of its publication. Pass it as `after` for the next version.
        version: 1 for the first result of the build, 2 for the next, and so on. Both `version` and
            `revision` are 0 if a view started with its local copy.
        path: the file or folder that contains the result, if you passed `into`.
        loaded: the return value of `load`, if you passed that function.
    """

    value: bytes = field(repr=_shown)
    revision: int
    version: int = 1
    path: Path | None = None
    loaded: Any = field(default=None, repr=False, eq=False)


@frozen
class Newest:
    """The newest version and the state of the next computation, read at `revision`."""

    found: Publication | None
    status: Status
    revision: int

    def after(self, revision: int) -> Publication | None:
        """Return the version if it was published after a revision."""
        return self.found if self.found and self.found.revision > revision else None


Read = Callable[[], Awaitable[Newest]]


class Versions:
    """The versions of the build with the key prefix `prefix`."""

    is_listed = True
    """Whether it has a key under LISTED, by which the doctor finds it."""
    report_ttl_ms = 10_000
    """The time to live of the lease under which a view reports its version."""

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
        status_reads = (ops.get(self.prefix + name) for name in BESIDE_RESULT if name not in _READ)
        reply = await self.client.txn(success=[*self._reads(), *status_reads])
        kvs = _kvs(reply.replies)
        return Newest(publication_in(self.prefix, kvs), Status.of(self.prefix, kvs), reply.revision)

    async def published(self, after: int) -> Publication:
        """Wait for a version that was published after a revision."""
        while True:
            newest = await self.newest()
            if (publication := newest.after(after)) is not None:
                return publication
            with UntilCompacted():
                revision = await self._next_put(self.key, max(newest.revision, after) + 1)
                # At that revision, because the keys may have been deleted since.
                reply = await self.client.txn(success=self._reads(revision))
                if (publication := publication_in(self.prefix, _kvs(reply.replies))) is not None:
                    return publication

    async def wait_for_request(self, after: int) -> None:
        """Wait for a rebuild request after a revision, or until that revision is compacted."""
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

    async def history(self) -> History:
        """Read the kept versions, at one revision."""
        rollback_key = self.prefix + ROLLBACK
        reads = [*self._reads(), ops.get(rollback_key), ops.get(self._previous, prefix=True)]
        kvs = _kvs((await self.client.txn(success=reads)).replies)
        if (publication := publication_in(self.prefix, kvs)) is None:
            return History()
        numbers = {publication.version - 1}
        stamp = kvs.get(self.prefix + PUBLISHED)
        if (
            stamp is not None and stamp.mod_revision == publication.revision
        ):  # else a slot may be stale
            slots = (
                key.removeprefix(self._previous) for key in kvs if key.startswith(self._previous)
            )
            names = (slot.partition(b"/")[0] for slot in slots)
            numbers = {int(name) for name in names if name.isdigit()}
        earlier = []
        for number in sorted(numbers, reverse=True):
            kept = publication_in(self._slot(number), kvs, SLOT_STAMP)
            if kept is not None and number < publication.version:
                is_withdrawn = kept.content.digest in publication.stamp.withdrawn
                earlier.append(evolve(kept, version=number, is_withdrawn=is_withdrawn))
        return History(publication, tuple(earlier), decode_or_none(kvs.get(rollback_key), Rollback))

    async def _versions_in_use(self) -> set[int]:
        reply = await self.client.get(self.prefix + SERVERS, prefix=True)
        connected = (kv for kv in reply.kvs if not kv.key.startswith(self.prefix + LAST_REPORTS))
        return {server.version for kv in connected if (server := decode_or_none(kv, Server))}

    def _slot(self, version: int) -> bytes:
        """Return the "slot" of an earlier version: the key prefix under which it is kept."""
        return b"%s%d/" % (self._previous, version)

    # --- attempting ---

    async def begin(self, attempt: Attempt, leadership: Leadership) -> None:
        """Record an attempt, or raise NotLeader. It is safe to repeat."""
        session = leadership._session
        token = b"%d" % leadership.token
        writes = [
            ops.put(self.prefix + ATTEMPT, msgspec.json.encode(attempt)),
            ops.put(self.prefix + RUNNING, token, lease=session.lease),
            ops.put(self.prefix + UNFINISHED),
        ]
        with session_ends(session):
            if not (await self.client.txn([leadership.guard()], writes)).succeeded:
                raise NotLeader

    async def end(self, attempt: Attempt, token: int) -> None:
        """Record the end of the attempt of the leader with `token`, if it still runs."""
        is_running = [ops.value(self.prefix + RUNNING, "==", b"%d" % token)]
        ending = [ops.delete(self.prefix + name) for name in (RUNNING, UNFINISHED)]
        cause = ops.put(self.prefix + ATTEMPT, msgspec.json.encode(attempt))
        try:
            await self.client.txn(is_running, [cause, *ending])
        except Unavailable as error:
            if error.code is not ErrorCode.NO_SPACE:
                raise
            await self.client.txn(is_running, ending)

    async def enlist(self) -> None:
        """Add this build to the list that the doctor reads; only warn if that is refused."""
        key = LISTED + self.prefix
        try:
            await self.client.txn([ops.missing(key)], [ops.put(key)])
        except Refused as error:
            if not self._has_warned:
                log.warning(_NOT_LISTED, error, shlex.quote(key.decode(errors="backslashreplace")))
            self._has_warned = True

    async def check_blobs(self, newest: Newest) -> None:
        """Check before a computation that a large result can be stored.

        Raises:
            StorageUnavailable: the last result was large. If that is unknown, it only warns.
        """
        publication = newest.found
        is_large = newest.status.needs_storage or bool(
            publication and publication.content.reference
        )
        if self._has_blobs and (is_large or publication is None):
            try:
                await self._transfer(lambda _: self._results.check())
            except StorageUnavailable as error:
                if is_large:
                    raise
                log.warning("a result above 1 MiB will not be published: %s", error)

    # --- publishing ---

    async def store(self, result: bytes | Path, token: int, old: Publication | None) -> Content:
        """Store a result of the builder with `token`, which is to replace the version `old`.

        Raises:
            ResultWithdrawn: a rollback has withdrawn the same bytes.
            Misuse, OSError, StorageUnavailable: see `BuildResults.store`.
        """
        if isinstance(result, bytes) and len(result) <= VALUE_BYTES_MAX:
            content = Content(result, b"", is_folder=False)
        else:
            stored = await self._transfer(partial(self._results.store, result, token))
            is_folder = isinstance(result, Path) and await on_disk(result.is_dir)
            if isinstance(stored, Blob):
                content = Content(self._results.location(stored), encode_blob(stored), is_folder)
            else:
                content = Content(stored, b"", is_folder)
        # A program of 0.6.0 undoes a rollback without updating the stamp.
        if old and content.digest in old.stamp.withdrawn and not content.is_like(old.content):
            await self.discard(content)
            key = shlex.quote((self.prefix + PUBLISHED).decode(errors="backslashreplace"))
            raise ResultWithdrawn(_WITHDRAWN % key)
        return content

    async def replace(
        self,
        old: Publication | None,
        new: Content,
        took_ms: int,
        guards: Sequence[Compare],
        request: int = 0,
    ) -> Publication | None:
        """Publish a computed version unless another has followed `old`. It is safe to repeat.

        Args:
            old: the newest version when the computation began.
            new: the next one.
            took_ms: the duration of the computation.
            guards: the conditions under which its builder may publish.
            request: the revision of the rebuild request that it fulfils. A later request stays.

        Returns:
            The newest version afterwards.
        """
        stamp = self._stamp(new, took_ms, old.stamp.withdrawn if old else ())
        kept = []
        if old is not None:
            history = await self.history()
            kept = history.kept_after(new, stamp.withdrawn, await self._versions_in_use())
        is_fulfilled = ops.modified(self.wanted_key, "==", request)
        fulfil = ops.txn([is_fulfilled], [ops.delete(self.wanted_key)])
        return await self._publish(old, new, stamp, kept, guards, [fulfil])

    async def _publish(
        self,
        old: Publication | None,
        new: Content,
        stamp: Stamp,
        kept: Sequence[int],
        guards: Sequence[Compare],
        also: Sequence[TxnOp],
    ) -> Publication | None:
        """Replace `old`, end the running attempt, and delete all earlier versions but `kept`."""
        compare = [ops.modified(self.key, "<", (old.revision if old else 0) + 1), *guards]
        if old is not None and old.version in kept:
            slot = self._slot(old.version)
            times = msgspec.json.encode(Stamp(old.stamp.unix_ms, old.stamp.took_ms))
            await self.client.txn(
                compare, [*old.content.writes(slot), ops.put(slot + SLOT_STAMP, times)]
            )
        writes = [
            *new.writes(self.prefix),
            ops.put(self.prefix + PUBLISHED, msgspec.json.encode(stamp)),
            *(ops.delete(self.prefix + name) for name in (ATTEMPT, RUNNING, UNFINISHED)),
            *also,
        ]
        # Delete the key ranges before, between and after the slots that are kept.
        start = self._previous
        for slot in sorted(map(self._slot, kept)):
            writes.append(ops.delete(start, range_end=slot))
            start = ops.prefix_end(slot)
        writes.append(ops.delete(start, range_end=ops.prefix_end(self._previous)))
        reply = await self.client.txn(compare, [*writes, *self._reads()], self._reads())
        return publication_in(self.prefix, _kvs(reply.replies[-len(_READ) :]))

    def _stamp(self, new: Content, took_ms: int, withdrawn: Iterable[str]) -> Stamp:
        published = new.digest
        others = tuple(digest for digest in dict.fromkeys(withdrawn) if digest != published)
        return Stamp(self.timer.now_unix_ms(), took_ms, others[-WITHDRAWN_MAX:])

    async def roll_back(
        self, to: int, *, expected_newest: int | None = None, verifies: bool = True
    ) -> Publication:
        """See `Build.roll_back`. Without `verifies`, it needs no access to the blob store."""
        history = await self.history()
        target = history.rollback_target(to, expected_newest)
        publication = history.newest
        assert publication is not None
        if target is None:
            return publication
        content = target.content
        if verifies and (blob := content.blob) is not None:
            results = self._results
            if not self._has_blobs and content.blob_folder:
                results = BuildResults(self.prefix, BlobStore(content.blob_folder))
            await self._transfer(partial(results.verify, blob))
        later = [kept for kept in reversed(history.versions) if kept.version > target.version]
        digests = (*publication.stamp.withdrawn, *(kept.content.digest for kept in later))
        stamp = self._stamp(content, publication.stamp.took_ms, digests)
        record = Rollback(
            publication.version + 1, target.version, tuple(kept.version for kept in later)
        )
        cancel_requests: list[TxnOp] = [
            ops.put(self.prefix + ROLLBACK, msgspec.json.encode(record)),
            ops.delete(self.wanted_key),
        ]
        # The replaced version stays, so that the build's history shows it as withdrawn.
        staying = history.kept_after(content, stamp.withdrawn, range(publication.version))
        numbers = list({publication.version, *staying})
        guards = [ops.exists(self.key)]  # or it could undo a deletion
        publish = partial(
            self._publish, publication, content, stamp, numbers, guards, cancel_requests
        )
        try:
            newest = await publish()
        except MaybeDone as unknown_outcome:
            try:
                newest = await publish()
            except Unavailable:
                raise unknown_outcome from None
        # A builder may have published the same content, which withdraws nothing.
        if (
            newest is None
            or newest.content != content
            or publication.content.digest not in (newest.content.digest, *newest.stamp.withdrawn)
        ):
            raise Contended("another version was published meanwhile, and remains the newest")
        return newest

    async def report_lost(self, revision: int) -> None:
        """Ask for a new version in place of that of `revision`, whose data are lost."""
        conditions = [*self.may_rebuild(revision), ops.missing(self.wanted_key)]
        await self.client.txn(conditions, [ops.put(self.wanted_key)])

    def may_rebuild(self, revision: int) -> list[Compare]:
        """Return the conditions that a version is the newest, and is not a rollback.

        After a rollback the input may still be bad, so only a person or a program may rebuild.
        """
        return [
            ops.modified(self.key, "==", revision),
            ops.modified(self.prefix + ROLLBACK, "<", revision),
        ]

    async def discard_unless_published(
        self, content: Content, old: Publication | None, publication: Publication | None
    ) -> None:
        """Delete the blob of a result if `replace` has returned another version, `publication`."""
        # A later version than the next may follow a publication of this result.
        next_version = 1 + (old.version if old else 0)
        if publication is None or (
            publication.content != content and publication.version <= next_version
        ):
            await self.discard(content)

    async def discard(self, content: Content) -> None:
        """Delete the blob of a result that will never be published."""
        if (blob := content.blob) is not None:
            await self._deleting(partial(self._results.delete, blob))

    async def tidy(self, token: int) -> None:
        """Delete the obsolete and unpublished blobs of builders with a token below `token`."""
        if self._has_blobs:
            try:
                history = await self.history()  # none of those can publish after this read
            except Unavailable as error:
                log.warning(_NOT_DELETED, error)
                return
            references = [kept.content.reference for kept in history.versions]
            await self._deleting(partial(self._results.delete_before, token, references))

    async def _deleting(self, delete: Callable[[], None]) -> None:
        try:
            await self._transfer(lambda _: delete())
        except StorageUnavailable as error:
            log.warning(_NOT_DELETED, error)

    # --- receiving ---

    async def receive(
        self, publication: Publication, path: Path | None, load: Load | None, read: Read
    ) -> Built:
        """Return a version or a later one, which `read` finds; see `Build.wait`."""
        if path is None:
            return await self._fetch(publication, None, read)
        withdrawals.note(path, publication.stamp.withdrawn)  # the lock may never be free
        async with PathLock(path) as lock:
            # Another follower may have put a later version there, which must not be undone.
            built = await self._fetch((await read()).found or publication, lock, read)
            loaded = None if load is None else await outlasting(in_thread(partial(load, path)))
            return evolve(built, path=path, loaded=loaded)

    async def value(self, content: Content) -> bytes:
        """Return a result as bytes. Errors as for `BlobStore.read`."""
        blob = content.blob
        if blob is None:
            return content.value
        return await self._transfer(lambda _: self._results.read(blob))

    @contextmanager
    def downloading(self, content: Content, mode: int | None) -> Iterator[Callable[[Path], None]]:
        """Yield a blocking function that writes a result to a path, until the block ends."""
        result = content.blob or content.value
        loop = asyncio.get_running_loop()
        with abandon_on_exit() as given_up:
            yield partial(self._results.download, result, content.is_folder, mode, loop, given_up)

    async def check_file_may_replace(self, path: Path) -> None:
        """Raise IsADirectoryError for a folder that is not a kept version.

        A user may have named that folder as the place for the file, and it would be deleted.
        """
        if not await on_disk(lambda: path.is_dir() and not path.is_symlink()):
            return
        for kept in (await self.history()).versions:
            result = kept.content.blob or kept.content.value
            if kept.content.is_folder and await on_disk(partial(has_result, path, result, True)):
                return
        raise IsADirectoryError(
            errno.EISDIR, "the result is a file, but into is a folder", str(path)
        )

    async def _fetch(self, publication: Publication, lock: PathLock | None, read: Read) -> Built:
        """Download a version. If that fails and another was published since, download that one."""
        while True:
            try:
                if lock is None:
                    return Built(
                        await self.value(publication.content),
                        publication.revision,
                        publication.version,
                    )
                await self._save(publication, lock)
                return Built(b"", publication.revision, publication.version)
            except (Undecodable, StorageUnavailable) as error:
                newer = (await read()).found
                if newer is not None and newer.revision != publication.revision:
                    publication = newer
                elif isinstance(error, Undecodable):
                    raise VersionLost(error, publication) from error
                else:
                    raise

    async def _save(self, publication: Publication, lock: PathLock) -> None:
        content = publication.content
        withdrawals.note(lock.path, publication.stamp.withdrawn, content.digest)
        if not content.is_folder:
            await self.check_file_may_replace(lock.path)
        with self.downloading(content, mode_of(lock.path, content.is_folder)) as download:
            result = content.blob or content.value
            await on_disk(partial(save, lock, result, content.is_folder, download))

    async def _transfer[T](self, copy: Callable[[threading.Event], T]) -> T:
        """Run `copy` on a thread; its argument is set when nobody waits for it any more."""
        with abandon_on_exit() as given_up:
            is_real = not self._results.needs_greenlets
            return await outlasting(in_thread(partial(copy, given_up), is_real=is_real))


class ResultWithdrawn(Misuse):
    """A computation has returned what a rollback has withdrawn. The doctor shows this name."""


class VersionLost(Undecodable):
    """The data of the newest version are damaged or gone."""

    def __init__(self, error: Undecodable, lost: Publication) -> None:
        super().__init__(f"version {lost.version} of the build is lost: {error}")
        self.revision = lost.revision


def _kvs(replies: Iterable[Reply]) -> dict[bytes, KeyValue]:
    return {kv.key: kv for reply in replies if isinstance(reply, RangeReply) for kv in reply.kvs}
