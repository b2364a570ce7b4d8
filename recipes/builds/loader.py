"""Brings a version of a build into a local copy, and calls the program's `load` function on it.

Programs may also read the target, which is the argument `into`, even from inside `load`. So the
target has the version that is being loaded, and the last good one when no load is running.
"""

import asyncio
import logging
import traceback
import weakref
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

from attrs import frozen

from coord.client.concurrency.shield import outlasting
from coord.errors import Misuse
from coord.recipes.builds import withdrawals
from coord.recipes.builds.copies import Copies, Copy
from coord.recipes.builds.file_locks import FileLock
from coord.recipes.builds.load_records import LoadRecords
from coord.recipes.builds.path_locks import PathLock, lock_of
from coord.recipes.builds.publications import Publication
from coord.recipes.builds.targets import has_content, mode_of
from coord.recipes.builds.transfers import on_disk
from coord.recipes.builds.versions import Built, Load, Versions
from coord.recipes.parts.threads import in_thread

CRASHES_MAX = 3

log = logging.getLogger("coord")


class LoadFailed(Exception):
    """Has the error of `load` as its cause, so that it is not taken for an error of the cluster."""


class LoadCrashed(Exception):
    """Processes keep dying while they load a version. The doctor shows this name."""


@frozen
class Loaded:
    """A version in use, with its number and SHA-256 even if it was loaded without the cluster."""

    built: Built
    version: int
    digest: str
    lock: FileLock | None = None


class Loader:
    """Loads the versions of a build for one view."""

    def __init__(self, versions: Versions, target: Path, load: Load | None) -> None:
        self._versions = versions
        self._target = target
        self._load = load
        self._copies = Copies(target)
        self._records = LoadRecords(self._copies.folder)

    async def load(
        self,
        publication: Publication,
        newest: Callable[[], int],
        *,
        is_serving: bool,
        despite_crashes: bool = False,
    ) -> Loaded:
        """Download a version unless this machine has it, and load it.

        Args:
            found: the version.
            newest: returns the number of the newest published version.
            is_serving: whether this process has another version. Such processes let one of them
                try first, so that a version that crashes does not kill all of them together.
            despite_crashes: try it even if it has crashed too often.

        Raises:
            LoadFailed, LoadCrashed, OSError: the version cannot be used.
            Undecodable, StorageUnavailable, Misuse: it cannot be downloaded.
        """
        label = f"{publication.version}-{publication.content.digest[:16]}"
        await self._adopt_target()
        await self.remove_unused(newest())
        copy = await self._obtain(publication, label)
        try:
            async with AsyncExitStack() as first_try:
                if is_serving:
                    await first_try.enter_async_context(
                        PathLock(self._copies.folder / f"try-{label}")
                    )
                if self._copies.is_last_good(copy):
                    await first_try.aclose()
                elif not despite_crashes and self._records.crashes(label) >= CRASHES_MAX:
                    raise LoadCrashed(f"{CRASHES_MAX} processes died while they loaded it")
                with self._records.recording(label):
                    await self._export(copy)
                    loaded = await self._call_load(copy, publication.revision, publication.version)
                    is_newest = publication.version >= newest()
                    await on_disk(partial(self._record_success, copy, label, is_newest))
        except asyncio.CancelledError:
            copy.lock.release()
            self._restore_target()  # not on a thread, which an exiting program cannot start
            raise
        except Exception:
            copy.lock.release()
            await on_disk(self._restore_target)
            raise
        await on_disk(self._restore_target)
        return loaded

    async def load_last_good(self, unless_digest: str) -> Loaded | None:
        """Load the last good copy, if there is one and its SHA-256 is not `unless_digest`."""
        await self._adopt_target()
        copy = self._copies.last_good()
        if copy is None and has_content(self._target) and not self._records.is_any_running():
            log.warning(
                "the copy in %s was withdrawn or never loaded; it is not used", self._target
            )
        if copy is None or copy.manifest.digest == unless_digest:
            return None
        await on_disk(self._restore_target)
        return await self._call_load(copy, revision=0, version=0)

    async def remove_unused(self, newest: int) -> int | None:
        """Delete the copies that nobody needs. Return how many it found, or log a failure."""
        try:
            return await on_disk(partial(self._copies.remove_unused, newest))
        except OSError as error:
            log.warning("old versions in %s were not deleted: %s", self._copies.folder, error)
            return None

    async def remove_all(self, is_deleted: Callable[[], bool]) -> None:
        """Delete the target and the unused copies of a deleted build, and log a failure."""

        def remove() -> None:
            if is_deleted():  # a new version may have arrived during the wait for the lock
                self._copies.remove_all(with_target=self._target_has_version())

        try:
            if self._copies.folder.exists():
                await self._with_lock(remove)
        except OSError as error:
            log.warning("the copies of the deleted build in %s remain: %s", self._target, error)

    async def _adopt_target(self) -> None:
        self._copies.folder.mkdir(exist_ok=True)
        try:
            if await on_disk(self._copies.has_foreign_target):
                await self._with_lock(self._copies.adopt_target)
        except (OSError, Misuse) as error:  # that must not keep new versions away
            log.warning("the content of %s is not kept as a local copy: %s", self._target, error)

    async def _obtain(self, publication: Publication, label: str) -> Copy:
        content = publication.content
        withdrawals.note(self._target, (), published=content.digest)
        mode = mode_of(self._target, content.is_folder)
        async with PathLock(self._copies.folder / f"download-{label}"):
            with self._versions.downloading(content, mode) as download:
                arguments = (publication.version, content.digest, content.is_folder, download)
                return await on_disk(partial(self._copies.obtain, *arguments))

    async def _export(self, copy: Copy) -> None:
        if await on_disk(partial(copy.is_in, self._target)):
            return
        if not copy.manifest.is_folder and not await on_disk(self._target_has_version):
            await self._versions.check_file_may_replace(self._target)
        await self._with_lock(partial(self._copies.export, copy))

    def _target_has_version(self) -> bool:
        return any(
            copy.manifest.version and copy.is_in(self._target) for copy in self._copies.all()
        )

    async def _with_lock(self, change_target: Callable[[], None]) -> None:
        def change() -> None:
            with lock.kept():
                change_target()

        async with PathLock(self._target) as lock:
            await on_disk(change)

    async def _call_load(self, copy: Copy, revision: int, version: int) -> Loaded:
        result = None
        if self._load is not None:
            result = await outlasting(in_thread(partial(_call, self._load, copy.path)))
        built = Built(b"", revision, version, self._target, result)
        weakref.finalize(built, lambda _: None, copy.lock)  # holds the lock while `built` exists
        return Loaded(built, copy.manifest.version, copy.manifest.digest, copy.lock)

    def _record_success(self, copy: Copy, label: str, is_newest: bool) -> None:
        good = self._copies.last_good()
        if is_newest or good is None or good.manifest.version < copy.manifest.version:
            self._copies.set_last_good(copy)
        self._records.forget("*" if is_newest else label)

    def _restore_target(self) -> None:
        """Put the last good copy into the target, unless another process will do so later."""
        try:
            lock = FileLock.take(lock_of(self._target))
            if lock is None:
                return
            try:
                good = None if self._records.is_any_running() else self._copies.last_good()
                if good and not (good.is_in(self._target) or self._copies.has_foreign_target()):
                    self._copies.export(good)
            finally:
                lock.delete()
        except OSError as error:  # the caller needs the outcome of `load`
            log.warning("cannot restore the last good version in %s: %s", self._target, error)


def _call(load: Load, path: Path) -> Any:
    try:
        return load(path)
    except BaseException as error:  # the panic of a Rust library is no Exception
        _clear_locals(error)  # or each try keeps a half-loaded version until a full collection
        raise LoadFailed from error


def _clear_locals(error: BaseException | None) -> None:
    seen = set[int]()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        traceback.clear_frames(error.__traceback__)
        error = error.__cause__ or error.__context__
