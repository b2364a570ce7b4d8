"""Elected build: one participant computes a result, and all receive it.

docs/recipes/build.md has the guarantees and caveats.

Cost: an election to take part, two watches while waiting, a read and four transactions to build.
A result above 1 MiB is written to a blob store once, and every caller downloads it from there.

In `take_part` and `wait`, `after` asks for a version that was published after the given cluster
revision. `await build.revision()` returns the revision of the newest version, or 0 if there is
none. `take_part` raises `Misuse` if the cluster has not reached `after`. `result()` does not wait:
it returns the newest version, or `None`.

`wait` and `take_part(None, ...)` keep waiting during outages and restores, but raise all other
errors. If you pass a session that is not patient, `take_part` raises `SessionLost` when the cluster
has been unreachable for the session's time to live.

With `into`, these calls write directly to that path and keep no version folders. No other process
replaces the path while `load` runs. If the stored data is lost, `take_part` builds it again, and
`wait` and `result` raise `Undecodable`.
"""

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any, cast

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.client.retrying import until_answered
from coord.errors import Misuse
from coord.recipes.blobs import BlobStore
from coord.recipes.builds.builder import Builder, Candidacy, Result
from coord.recipes.builds.builder import Compute as Compute
from coord.recipes.builds.targets import checked_target
from coord.recipes.builds.versions import Built as Built
from coord.recipes.builds.versions import VersionLost, Versions
from coord.recipes.builds.view import BuildView
from coord.recipes.election import Leadership
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.recipes.parts.threads import calls_in_thread
from coord.recipes.parts.waits import through_outages

log = logging.getLogger("coord")


class Build:
    """A versioned result, such as a search index, that one process computes and others load.

    Args:
        client: the connection to the cluster.
        prefix: the prefix of the build's keys. End it with a slash, and use it for nothing else.
        blobs: stores results above 1 MiB. All builders and servers must use the same location.

    Raises:
        Misuse: `blobs` is a path or URL instead of a `BlobStore`.
    """

    _outlives_fork = True

    def __init__(self, client: KeyStore, prefix: Text, *, blobs: BlobStore | None = None) -> None:
        if isinstance(cast("object", blobs), str | PathLike):
            detail = f"blobs {blobs!r:.200}: wrap the path or URL in BlobStore(...)"
            raise Misuse(detail)
        self._client = client
        prefix = ops.key_bytes(prefix)
        self.key: bytes = prefix + b"result"
        """The key of the result, or of its location if it is large."""
        self._label = f"Build of {prefix.decode(errors='replace')!r}"
        self._versions = Versions(client, prefix, blobs)
        self._builder = Builder(self._versions)

    @calls_in_thread
    def follow(
        self,
        compute: Callable[[Leadership], Result | Awaitable[Result]] | None = None,
        name: Text = b"",
        *,
        into: str | PathLike[str] | None = None,
        load: Callable[[Path], Any] | None = None,
    ) -> BuildView:
        """Create a view of the newest version, for `async with`.

        Entering the block does not wait for a version, and also succeeds during an outage. If the
        view cannot get a published version, it starts with the last good local copy. It skips that
        copy if a process with the same `into` has recorded that the copy was withdrawn.

        Args:
            compute: see `take_part`. If given, the view joins the election when no version exists,
                when the newest version's data is lost, or after `rebuild`. After an error, the next
                candidate retries with a growing delay. After three builders have died while
                computing, no view retries until the next `rebuild`.
            name: the display name of this server or builder; by default, its host and process ID.
            into: see `wait`. Each version also has a folder in `.NAME.versions` next to it.
            load: a plain function that opens a version, and gets its path in that folder. If it
                fails, crashes or hangs, the view uses the newest version that it can load.

        Raises:
            Misuse, OSError: `into` can never be replaced, or a function is of the wrong kind.
        """
        check_callback("compute", compute, may_be_async=True)
        path = _target(into, load)
        path = None if path is None else path.absolute()
        return BuildView(self._versions, self._builder, compute, name, path, load)

    async def rebuild(self) -> None:
        """Ask the views that have `compute` for a new version, without waiting for it.

        The request is stored until a computation that started after it is published, so several
        requests can share one computation. A request also skips the retry delay after a failure,
        and restarts a build that was given up.
        """
        await self._versions.enlist()  # there may never have been a builder to do so
        await self._client.put(self._versions.wanted_key)

    async def roll_back(self, *, to: int) -> int:
        """Publish an earlier version again under the next number, and return its revision.

        This cancels earlier rebuild requests and the running computation. Repeating the call
        changes nothing.

        Args:
            to: the number of the version to return to; all later ones are withdrawn.

        Raises:
            Refused: KEY_NOT_FOUND; no such version is kept. Nothing was changed.
            Undecodable, StorageUnavailable: its data cannot be read; nothing was changed.
            Contended: another version was published meanwhile.
            MaybeDone: it is safe to repeat the call.
        """
        ops.natural(to=to)
        return (await self._versions.roll_back(to)).revision

    async def revision(self) -> int:
        """Return the revision of the newest version without fetching it; 0 if there is none."""
        kv = only(await self._client.get(self.key))
        return 0 if kv is None else kv.mod_revision

    @calls_in_thread
    async def result(
        self, *, into: str | PathLike[str] | None = None, load: Callable[[Path], Any] | None = None
    ) -> Built | None:
        """Return the newest version, if one is published. Arguments and errors as for `wait`."""
        path = _target(into, load)
        versions = self._versions
        publication = (await versions.newest()).found
        return (
            None
            if publication is None
            else await versions.receive(publication, path, load, versions.newest)
        )

    @calls_in_thread
    async def wait(
        self,
        *,
        after: int = 0,
        into: str | PathLike[str] | None = None,
        load: Callable[[Path], Any] | None = None,
    ) -> Built:
        """Wait for a result without joining the election. Keeps waiting during cluster outages.

        Args:
            after: wait for a version published after this revision, such as `built.revision`.
            into: write the result to this file or folder instead of returning it, in constant
                memory. The whole path is replaced atomically after the result has been verified,
                and keeps its permissions. Nothing is downloaded if it already contains the result.
                If it is a mounted volume, the result goes to `current` inside it; see `built.path`.
            load: a plain function that opens `into`. Its return value is `built.loaded`. It runs on
                a separate thread, and no process on this machine replaces `into` meanwhile.

        Raises:
            Undecodable: a large result is damaged or has been deleted.
            StorageUnavailable: the blob store cannot be used now.
            Misuse: the result is large, and this build has no blob store; or `load` is given
                without `into`, or is an `async def`; or `into` can never be replaced.
            OSError: `into` cannot be written. This is checked first, before any wait.
            Exception: whatever `load` raises. `into` then already contains the new version.
        """
        ops.natural(after=after)
        path = _target(into, load)
        versions = self._versions
        outage = BackgroundLoop(self._label).fails
        publication = await until_answered(partial(versions.published, after), outage)
        read = partial(until_answered, versions.newest, outage)
        return await versions.receive(publication, path, load, read)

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
        """Compute the result if this session is elected, or else wait for the leader's result.

        A version whose data is damaged or deleted counts as unpublished, and is built again.

        Args:
            session: this participant's session. With None, the call opens a patient session, and
                replaces it if it is lost. With a patient session, the call survives any outage.
            compute: returns the result as text, bytes or the `Path` of a file or folder. coord does
                not delete that path. A result above 1 MiB needs `blobs`. If the leadership ends, an
                `async def` is cancelled. A plain `def` continues on its separate thread, but its
                result is discarded; it can check `leadership.has_ended()` to stop early.
            name: the display name of this builder.
            after: compute a new version unless one was published after this revision.
            into: see `wait`, also for more errors.
            load: see `wait`.

        Raises:
            SessionLost: the given session ended first.
            Misuse: the result has another type, was withdrawn, or is too large without `blobs`; or
                the cluster has not reached the revision `after`. Nothing was published.
            StorageUnavailable: the blob store is not set up, or cannot be used now.
            Exception: whatever `compute` raises. The next candidate then tries. If a plain `def`
                raises SystemExit, you get a RuntimeError with that exception as its cause.
        """
        ops.natural(after=after)
        check_callback("compute", compute, may_be_async=True)
        path = _target(into, load)
        versions = self._versions
        outage = BackgroundLoop(self._label).fails

        async def received(after: int) -> Built:
            candidacy = Candidacy(compute, name, after)
            if session is None:
                publication = await self._builder.obtain_patiently(candidacy, outage)
                read = partial(until_answered, versions.newest, outage)
            else:
                publication = await self._builder.obtain(session, candidacy)
                read = partial(through_outages, session, versions.newest)
            return await versions.receive(publication, path, load, read)

        try:
            return await received(after)
        except VersionLost as lost:
            log.warning("%s is built again, because %s", self._label, lost)
            return await received(lost.revision)


def _target(into: str | PathLike[str] | None, load: Callable[[Path], Any] | None) -> Path | None:
    check_callback("load", load)
    if into is None and load is not None:
        raise Misuse("`load` requires `into`, the path at which the result is stored")
    return None if into is None else checked_target(into)
