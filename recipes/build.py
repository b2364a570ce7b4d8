"""Elected build: one participant computes a result, and all receive it.

Guarantee: only the elected leader computes. If it fails, the next in line takes over. Each version
is published once, by a transaction with the conditions that its sender still leads and that no such
version is published yet. So even if two leaders both believe that they lead, only one result is
published. Everybody who takes part or waits gets that result, or a later version.

What breaks it: a computation may be started more than once. The second usually starts after the
first has failed, but both can run at the same time if a leader was paused for longer than its time
to live. Side effects must allow for this, or use `Leadership.guard()`.

Cost: an election to take part, two watches while waiting, a read and a transaction to publish. A
result above 1 MiB is written to a blob store once, and read from there by everybody.
"""

import asyncio
import inspect
import logging
import threading
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any, NoReturn, TypeVar, cast

from attrs import evolve, field, frozen

from coord.client import ops
from coord.client.client import Client
from coord.client.ops import Text
from coord.client.shield import outlasting
from coord.client.tasks import unless
from coord.errors import ErrorCode, MaybeDone, Misuse, Unavailable
from coord.process import forks as process
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Reply, TxnOp
from coord.recipes.blobs import Blob, BlobStore
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import NotLeader, StorageUnavailable, Undecodable
from coord.recipes.parts.build_results import BuildResults, decode_blob, encode_blob
from coord.recipes.parts.hold import task_lock
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch, only
from coord.recipes.parts.threads import calls_in_thread, in_thread, is_async
from coord.recipes.parts.turns import Turn
from coord.recipes.parts.waits import pause_before_retry, through_outages, while_kept

T = TypeVar("T")
RETRY_S = 0.2
_SHOWN_BYTES = 200
# Stands in the key `blob` of a folder. Version 0.4.0 does not read the key `folder`, and would take
# the archive for the result. This makes it raise Undecodable instead.
_NO_BLOB = b"the result is a folder, which needs a coord newer than 0.4.0"

log = logging.getLogger("coord")


def _shown(value: bytes) -> str:
    return repr(value) if len(value) <= _SHOWN_BYTES else f"<{len(value)} bytes>"


@frozen
class Built:
    """A published result.

    Attributes:
        value: the result; empty if it was asked for with `into`. For a folder, a tar archive.
        revision: the revision of its publication. Pass it as `after` for the next version.
        version: 1 for the first result of the build, 2 for the next, and so on.
        path: the file or folder with the result, if it was asked for with `into`.
        loaded: what `load` has returned, if it was given.
    """

    value: bytes = field(repr=_shown)
    revision: int
    version: int = 1
    path: Path | None = None
    loaded: Any = field(default=None, repr=False, eq=False)


@frozen
class _Publication:
    """A version in the store: the key of its result, and its blob if the result is large."""

    kv: KeyValue
    blob: Blob | None
    is_folder: bool


Result = Text | PathLike[str]
Compute = Callable[[Leadership], Result | Awaitable[Result]]


class Build:
    """One build and its versions.

    Args:
        client: sends the requests.
        prefix: begins its keys; it is its own and should end with a slash.
        blobs: keeps results above 1 MiB. All who take part or wait need the same place.

    Raises:
        Misuse: `blobs` is a path or URL instead of a `BlobStore`.
    """

    _outlives_fork = True

    def __init__(self, client: KeyStore, prefix: Text, *, blobs: BlobStore | None = None) -> None:
        if isinstance(cast("object", blobs), str | PathLike):
            detail = f"blobs {blobs!r:.200}: pass a BlobStore of this place"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        self._client = client
        prefix = ops.key_bytes(prefix)
        self.key: bytes = prefix + b"result"
        """The key of the result, or of its location if it is large."""
        self._blob_key = prefix + b"blob"
        self._folder_key = prefix + b"folder"
        self._election = Election(client, prefix + b"line/")
        self._has_blobs = blobs is not None
        self._results = BuildResults(prefix, blobs)
        self._abandoned_in: dict[int, set[asyncio.Future[Any]]] = {}

    @property
    def _abandoned(self) -> set[asyncio.Future[Any]]:
        """The computations that go on in threads. Those of a parent never end in its fork."""
        return self._abandoned_in.setdefault(process.pid, set())

    async def revision(self) -> int:
        """Return the revision of the newest version without fetching it; 0 if there is none."""
        found = only(await self._client.get(self.key))
        return 0 if found is None else found.mod_revision

    @calls_in_thread
    async def result(
        self, *, into: str | PathLike[str] | None = None, load: Callable[[Path], Any] | None = None
    ) -> Built | None:
        """Return the newest version, if one is published. Arguments and errors as for `wait`."""
        _check_load(into, load)
        found, _ = await self._newest()
        return None if found is None else await self._receive(found, into, load, self._newest)

    @calls_in_thread
    async def wait(
        self,
        *,
        after: int = 0,
        into: str | PathLike[str] | None = None,
        load: Callable[[Path], Any] | None = None,
    ) -> Built:
        """Wait for a result without taking part.

        Args:
            after: wait for a version published after this revision, such as `built.revision`.
            into: write the result to this file or folder instead of returning it, in constant
                memory. It is replaced as a whole and at once, after the result has been checked,
                and keeps its mode. If it has this result already, nothing is fetched.
            load: a plain function that opens `into`; its result is `built.loaded`. It runs on a
                thread of its own, and no follower of this machine replaces `into` meanwhile.

        Raises:
            Undecodable: a large result is damaged or has been deleted.
            StorageUnavailable: the blob store cannot be used now.
            Misuse: the result is large, and this build has no blob store; or `load` is given
                without `into`, or is an `async def`.
            OSError: `into` cannot be written.
            Exception: any error of `load`; `into` has the new version then.
        """
        ops.natural(after=after)
        _check_load(into, load)
        return await self._receive(await self._published(after), into, load, self._newest)

    @calls_in_thread
    async def take_part(
        self,
        session: KeptLease | None,
        compute: Callable[[Leadership], Result | Awaitable[Result]],
        name: Text = b"",
        *,
        after: int = 0,
        into: str | PathLike[str] | None = None,
        load: Callable[[Path], Any] | None = None,
    ) -> Built:
        """Return the result: computed here if this session is elected, else received.

        Args:
            session: the session of this participant. With None, the call has a patient one of its
                own. Under a patient session, it outlasts any outage of the cluster.
            compute: returns the result as text, bytes or the `Path` of a file or folder, which it
                leaves in place; above 1 MiB, the build needs `blobs`.
                If the leadership ends first, an
                `async def` is cancelled. A plain `def` runs on a thread of its own and cannot be
                cancelled: it may ask `leadership.has_ended()`, and its result is then dropped.
            name: shown to others as the one who computes.
            after: compute a new version unless one was published after this revision.
            into: see `wait`, also for more errors.
            load: see `wait`.

        Raises:
            SessionLost: the session ended first.
            Misuse: the result has another type, or is too large for a build without `blobs`; or
                the cluster has not reached the revision `after`. Nothing was published.
            Exception: any error of `compute`; the next in line then tries.
        """
        ops.natural(after=after)
        _check_load(into, load)
        if session is None:
            async with cast("Client", self._client).session(patient=True) as own:
                return await self.take_part(own, compute, name, after=after, into=into, load=load)
        tokens: list[int] = []
        leading = partial(self._lead, session, compute, name, after, tokens)
        found = await while_kept(session, self._race(after, leading))
        if tokens:
            await self._tidy(tokens[-1])
        newest = partial(through_outages, session, self._newest)
        return await self._receive(found, into, load, newest)

    # --- leading ---

    async def _race(
        self, after: int, lead: Callable[[], Coroutine[Any, Any, _Publication]]
    ) -> _Publication:
        received = asyncio.ensure_future(_patiently(partial(self._published, after)))
        building = asyncio.ensure_future(lead())
        try:
            await asyncio.wait((received, building), return_when=asyncio.FIRST_COMPLETED)
            return building.result() if building.done() else received.result()
        finally:
            received.cancel()
            building.cancel()
            await asyncio.gather(received, building, return_exceptions=True)

    async def _lead(
        self, session: KeptLease, compute: Compute, name: Text, after: int, tokens: list[int]
    ) -> _Publication:
        """Compute and publish when elected; add the token of each computation to `tokens`."""
        while True:
            # Two computations of one program would probably write the same files.
            while self._abandoned:
                await asyncio.wait(self._abandoned)
            try:
                hold = await through_outages(session, partial(self._election.hold, session, name))
            except MaybeDone:
                continue  # the next attempt finds the place in line
            leadership = Leadership(self._client, session, hold.key, hold.token)
            try:
                async with task_lock(hold):  # all tasks of a session are elected together
                    if not self._abandoned:
                        return await self._build(leadership, compute, after, tokens)
            except NotLeader:
                continue
            finally:
                leadership._is_over = True
                # Not `resign`: another call of this session may lead now.
                await hold.abandon()

    async def _build(
        self, leadership: Leadership, compute: Compute, after: int, tokens: list[int]
    ) -> _Publication:
        # The previous leader may have published. This read is later than its end.
        found, revision = await through_outages(leadership._session, self._newest)
        if found is not None and found.kv.mod_revision > after:
            return found
        if after > revision:  # no version that is published now would be new enough
            detail = f"after {after} is in the future: the cluster is at revision {revision}"
            raise Misuse(f"{detail}; pass that of `Build.revision()`", ErrorCode.INVALID_OPTION)
        tokens.append(leadership.token)
        result, is_folder = await _while_leading(leadership, self._result_of(leadership, compute))
        return await self._publish(leadership, result, is_folder, after)

    async def _result_of(
        self, leadership: Leadership, compute: Compute
    ) -> tuple[bytes | Blob, bool]:
        """Return the stored result, and whether it is a folder."""
        await self._tidy(leadership.token)  # leaders that die one by one must not fill the store
        made = compute(leadership) if is_async(compute) else await self._call(compute, leadership)
        if inspect.isawaitable(made):
            made = await made
        result = _checked_result(made)
        if isinstance(result, bytes) and len(result) <= VALUE_BYTES_MAX:
            return result, False
        stored = await _transfer(partial(self._results.store, result, leadership.token))
        return stored, isinstance(result, Path) and await asyncio.to_thread(result.is_dir)

    async def _call(self, compute: Compute, leadership: Leadership) -> Result | Awaitable[Result]:
        running = in_thread(partial(compute, leadership))
        try:
            return await outlasting(running)
        except asyncio.CancelledError:
            self._abandoned.add(running)
            running.add_done_callback(self._drop)
            raise

    def _drop(self, running: asyncio.Future[Any]) -> None:
        self._abandoned.discard(running)
        has_result = not running.cancelled() and running.exception() is None
        if has_result and inspect.iscoroutine(running.result()):
            running.result().close()  # of a lambda around an `async def`

    async def _publish(
        self, leadership: Leadership, result: bytes | Blob, is_folder: bool, after: int
    ) -> _Publication:
        writes: list[TxnOp]
        if isinstance(result, Blob):
            value, reference = self._results.location(result), encode_blob(result)
        else:
            value, reference = result, b""
        if is_folder:
            writes = [ops.put(self._blob_key, _NO_BLOB), ops.put(self._folder_key, reference)]
        else:
            blob = ops.put(self._blob_key, reference) if reference else ops.delete(self._blob_key)
            writes = [blob, ops.delete(self._folder_key)]
        writes.append(ops.put(self.key, value))
        compare = [leadership.guard(), ops.modified(self.key, "<", after + 1)]
        writing = partial(self._client.txn, compare, [*writes, *self._reads], self._reads)
        while True:
            try:
                reply = await through_outages(leadership._session, writing)
                break
            except MaybeDone:
                continue  # the next attempt finds the result if it was published
        found = _publication(*reply.replies[-3:])
        if isinstance(result, Blob) and (found is None or found.blob != result):
            await _deleting(partial(self._results.delete, result))
        if found is None or found.kv.mod_revision <= after:
            raise NotLeader
        return found

    async def _tidy(self, token: int) -> None:
        """Delete the superseded and unpublished blobs of the leaders before one that has led."""
        if self._has_blobs:
            try:
                # None of those can publish after this read.
                found, _ = await self._newest()
            except Unavailable as error:
                log.warning(_NOT_DELETED, error)
                return
            kept = None if found is None else found.blob
            await _deleting(partial(self._results.delete_before, token, kept))

    # --- receiving ---

    @property
    def _reads(self) -> list[TxnOp]:
        return [ops.get(self.key), ops.get(self._blob_key), ops.get(self._folder_key)]

    async def _newest(self) -> tuple[_Publication | None, int]:
        """Return the newest version, and the revision of the read."""
        reply = await self._client.txn(success=self._reads)
        return _publication(*reply.replies), reply.revision

    async def _published(self, after: int) -> _Publication:
        while True:
            found, revision = await self._newest()
            if found is not None and found.kv.mod_revision > after:
                return found
            with UntilCompacted():
                kv = await self._next_put(max(revision, after) + 1)
                # At that revision, because the keys may have been deleted since.
                keys = (self._blob_key, self._folder_key)
                reads = [ops.get(key, revision=kv.mod_revision) for key in keys]
                return _described(kv, *(await self._client.txn(success=reads)).replies)

    async def _next_put(self, start_revision: int) -> KeyValue:
        async with self._client.watch(self.key, start_revision=start_revision) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    if event.kind is EventKind.PUT:
                        return event.kv

    async def _receive(
        self,
        found: _Publication,
        into: str | PathLike[str] | None,
        load: Callable[[Path], Any] | None,
        read_newest: Callable[[], Awaitable[tuple[_Publication | None, int]]],
    ) -> Built:
        if into is None:
            return await self._fetch(found, None)
        path = Path(into)
        async with Turn(path) as turn:
            # Another follower may have put a later version there, which must not be undone.
            newest, _ = await read_newest()
            built = await self._fetch(newest or found, turn)
            loaded = None if load is None else await outlasting(in_thread(partial(load, path)))
        return evolve(built, path=path, loaded=loaded)

    async def _fetch(self, found: _Publication, turn: Turn | None) -> Built:
        """Return a version, or a newer one if its blob is deleted because of that one."""
        while True:
            kv, blob = found.kv, found.blob
            try:
                if turn is not None:
                    await _transfer(
                        partial(self._results.save, blob or kv.value, found.is_folder, turn)
                    )
                    return Built(b"", kv.mod_revision, kv.version)
                if blob is None:
                    return Built(kv.value, kv.mod_revision, kv.version)
                value = await asyncio.to_thread(self._results.read, blob)
                return Built(value, kv.mod_revision, kv.version)
            except (Undecodable, StorageUnavailable):
                newer, _ = await self._newest()
                if newer is None or newer.kv.mod_revision == kv.mod_revision:
                    raise
                found = newer


def _check_load(into: object, load: Callable[[Path], Any] | None) -> None:
    if load is not None and (into is None or is_async(load)):
        raise Misuse("load must be a plain function, and needs into", ErrorCode.INVALID_OPTION)


def _checked_result(made: object) -> bytes | Path:
    if isinstance(made, PathLike):
        return Path(made)
    if isinstance(made, str | bytes | bytearray | memoryview):
        return ops.text_bytes(cast("Text", made))
    detail = f"compute returned {type(made).__name__}; a result is text, bytes or a Path"
    raise Misuse(detail, ErrorCode.INVALID_OPTION)


async def _while_leading(leadership: Leadership, awaited: Coroutine[Any, Any, T]) -> T:
    """Await `awaited`. If the leadership ends first, cancel it and raise NotLeader."""

    async def refuse() -> NoReturn:
        await _patiently(leadership.ended)
        raise NotLeader

    return cast("T", await unless(refuse(), awaited, None))


async def _patiently(wait: Callable[[], Awaitable[T]]) -> T:
    """Repeat a wait whose requests time out, as they do behind a computation that blocks."""
    while True:
        try:
            return await wait()
        except Unavailable as error:
            await pause_before_retry(error, RETRY_S)


async def _transfer(copy: Callable[[threading.Event], T]) -> T:
    """Run `copy` on a thread; its argument is set when nobody waits for it any more."""
    given_up = threading.Event()
    try:
        return await asyncio.to_thread(copy, given_up)
    finally:
        given_up.set()


_NOT_DELETED = "old results of a build were not deleted; its next leader tries again: %s"


async def _deleting(delete: Callable[[], None]) -> None:
    try:
        await asyncio.to_thread(delete)
    except StorageUnavailable as error:
        log.warning(_NOT_DELETED, error)


def _publication(result: Reply, reference: Reply, folder: Reply) -> _Publication | None:
    kv = only(result)
    return None if kv is None else _described(kv, reference, folder)


def _described(result: KeyValue, reference: Reply, folder: Reply) -> _Publication:
    def own(reply: Reply) -> KeyValue | None:
        # A key from another transaction belongs to a result that was replaced by other means.
        kv = only(reply)
        return kv if kv is not None and kv.mod_revision == result.mod_revision else None

    if (stored := own(folder)) is not None:
        return _Publication(result, decode_blob(stored.value) if stored.value else None, True)
    stored = own(reference)
    return _Publication(result, None if stored is None else decode_blob(stored.value), False)
