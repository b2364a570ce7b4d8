"""The local copies of a build's versions, shared by the processes of one machine. It may block.

For the target `NAME`, which is the argument `into`, they are in `.NAME.versions/` next to it:

    7-ID/NAME        the file or folder of version 7; coord never changes it
    7-ID/.NAME.json  its Manifest, written last, so a copy without one is incomplete
    .7-ID.lock       each process that writes or uses the copy holds a shared lock on it
    last-good        the name of the copy with which a process starts if it can get no other
    load-*           see `load_records`

The target itself consists of hard links to one copy. If a target holds anything else, such as the
index in a container image, that content is adopted as a copy with the version 0.
"""

import filecmp
import os
import secrets
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from attrs import frozen

from coord.process.atomic_files import replacing
from coord.recipes.blobs import CHUNK_BYTES
from coord.recipes.builds import folders, withdrawals
from coord.recipes.builds.file_locks import FileLock
from coord.recipes.builds.path_locks import lock_of
from coord.recipes.builds.results import digest_of
from coord.recipes.builds.targets import draft_of, has_content, mode_of
from coord.recipes.parts.decoding import UNREADABLE


class Manifest(msgspec.Struct, frozen=True):
    """Describes a complete copy.

    Attributes:
        version: the number of the version; 0 for adopted content.
        digest: its SHA-256.
        is_folder: whether it is a folder.
        files: the relative path, size and modification time (ns) of each file when it arrived.
            Files that an index library adds later, such as locks, are not part of the version.
    """

    version: int
    digest: str
    is_folder: bool
    files: tuple[tuple[bytes, int, int], ...]


@frozen
class Copy:
    """One version on disk. It is not deleted while `lock` is held."""

    path: Path
    manifest: Manifest
    lock: FileLock

    @property
    def names(self) -> list[str]:
        """The relative paths of its files."""
        return [os.fsdecode(name) for name, _, _ in self.manifest.files]

    def is_intact(self) -> bool:
        """Tell whether no program has changed or deleted one of its files."""
        return set(self.manifest.files) <= set(_describe(self.path))

    def is_in(self, target: Path) -> bool:
        """Tell whether `target` has the content of this copy."""
        if target.is_symlink() or target.is_dir() != self.manifest.is_folder:
            return False
        pairs = [(self.path / name, target / name) for name in self.names]
        try:
            if pairs and all(copy_file.samefile(target_file) for copy_file, target_file in pairs):
                return True
            filecmp.clear_cache()
            return _file_names(target) == self.names and all(
                filecmp.cmp(copy_file, target_file, shallow=False)
                for copy_file, target_file in pairs
            )
        except FileNotFoundError, NotADirectoryError:
            return False

    def link_to(self, path: Path) -> None:
        """Create a file or folder with the same content."""
        _link(self.path, self.names, path)


class Copies:
    """The copies for one target.

    A `PathLock` lets one process at a time change the target. Content of the
    target is "foreign" if none of the copies has it.
    """

    def __init__(self, target: Path) -> None:
        self.target = target
        self.folder = target.parent / f".{target.name}.versions"
        self._last_good = self.folder / "last-good"

    def all(self) -> Iterator[Copy]:
        """Yield the complete copies."""
        return filter(None, (self._open(path.name) for path in self.folder.glob("[0-9]*")))

    def last_good(self) -> Copy | None:
        """Return the copy that was last loaded successfully, unless it was withdrawn."""
        name = self._last_good_name()
        copy = self._open(name) if name else None
        if copy is None or withdrawals.is_withdrawn(self.target, copy.manifest.digest):
            return None
        return copy

    def is_last_good(self, copy: Copy) -> bool:
        """Tell whether a copy has the content that was last loaded successfully."""
        good = self.last_good()
        if good is None or not good.manifest.version:  # nobody knows whether adopted content loads
            return False
        return good.manifest.digest == copy.manifest.digest

    def set_last_good(self, copy: Copy) -> None:
        """Record durably that a copy was loaded successfully."""
        if self._last_good_name() != copy.path.parent.name:
            with replacing(self._last_good) as file:
                file.write(copy.path.parent.name.encode())

    def obtain(
        self, version: int, digest: str, is_folder: bool, download: Callable[[Path], None]
    ) -> Copy:
        """Return the copy of a version. Call `download` only if no copy has its content."""
        write = download
        for copy in self.all():
            manifest = copy.manifest
            if (manifest.digest, manifest.is_folder) == (digest, is_folder) and copy.is_intact():
                if manifest.version == version:
                    return copy
                write = copy.link_to
        return self._create(version, digest, write)

    def has_foreign_target(self) -> bool:
        """Tell whether the target has content that no copy has."""
        return has_content(self.target) and not any(copy.is_in(self.target) for copy in self.all())

    def adopt_target(self) -> None:
        """Make foreign content of the target the last good copy. The caller holds the lock."""
        # 0.7.0 leaves its good copy under this name when it is killed during a load.
        earlier = self.target.with_name(f".{self.target.name}.earlier")
        if earlier.exists():
            draft = draft_of(self.target)
            folders.remove(draft)
            earlier.rename(draft)
            folders.replace(draft, self.target)
            folders.remove(draft)
        if self.has_foreign_target():
            names = _file_names(self.target)
            digest = digest_of(self.target)
            self.set_last_good(self._create(0, digest, lambda to: _link(self.target, names, to)))

    def export(self, copy: Copy) -> None:
        """Replace the target with a copy, in one step. The caller holds the `PathLock`."""
        draft = draft_of(self.target)
        for leftover in (draft, folders.old_name(draft)):
            folders.remove(leftover)
        try:
            copy.link_to(draft)
            mode = mode_of(self.target, copy.manifest.is_folder)
            if mode is not None:
                with suppress(OSError):  # some file systems have no modes
                    draft.chmod(mode)
            folders.replace(draft, self.target)
        finally:
            folders.remove(draft)

    def remove_unused(self, newest: int) -> int:
        """Delete the copies that no process uses, and whatever killed processes have left.

        The last good copy stays, as do the one in the target and that of the version `newest`.

        Returns:
            The number of copies that there were, including incomplete ones.
        """
        lock_paths = list(self.folder.glob(".*.lock"))
        for lock_path in lock_paths:
            name = lock_path.name.removeprefix(".").removesuffix(".lock")
            if self._is_needed(name, newest):
                continue
            lock = FileLock.take(lock_path, create=False)
            if lock is None:
                continue
            with lock:
                if name != self._last_good_name():  # its user may have set that and exited
                    self._manifest_path(name).unlink(missing_ok=True)
                    folders.remove(self.folder / name)
                    lock.delete()
        return len(lock_paths)

    def remove_all(self, *, with_target: bool) -> None:
        """Delete all copies that no process uses. The caller holds the `PathLock`."""
        self._last_good.unlink(missing_ok=True)
        if with_target:
            # Renamed first, so that a crash leaves no half of a folder, which would be adopted.
            draft = draft_of(self.target)
            folders.remove(draft)
            self.target.rename(draft)
        folders.remove(draft_of(self.target))
        self.remove_unused(newest=-1)
        with suppress(OSError):  # a copy is still in use
            self.folder.rmdir()

    def _is_needed(self, name: str, newest: int) -> bool:
        copy = self._open(name)
        if copy is None:
            return False
        with copy.lock:
            if name == self._last_good_name():
                return True
            if copy.manifest.version == newest and copy.is_intact():
                return True
            # Otherwise a version whose load has crashed could be adopted from the target.
            return copy.is_in(self.target) and not self.is_last_good(copy)

    def _create(self, version: int, digest: str, write: Callable[[Path], None]) -> Copy:
        lock = None
        while lock is None:  # `remove_unused` can take a new lock first
            home = self.folder / f"{version}-{secrets.token_hex(4)}"
            lock = FileLock.take(lock_of(home), shared=True)
        path = home / self.target.name
        try:
            home.mkdir()
            write(path)
            manifest = Manifest(version, digest, path.is_dir(), tuple(_describe(path)))
            with replacing(self._manifest_path(home.name)) as file:
                file.write(msgspec.json.encode(manifest))
        except BaseException:
            with lock:
                folders.remove(home)
            raise
        return Copy(path, manifest, lock)

    def _open(self, name: str) -> Copy | None:
        manifest_path = self._manifest_path(name)
        if not manifest_path.exists():
            return None
        lock = FileLock.take(lock_of(self.folder / name), shared=True)
        if lock is None:
            return None
        try:
            manifest = msgspec.json.decode(manifest_path.read_bytes(), type=Manifest)
        except (FileNotFoundError, *UNREADABLE):
            lock.release()
            return None
        return Copy(self.folder / name / self.target.name, manifest, lock)

    def _manifest_path(self, name: str) -> Path:
        return self.folder / name / f".{self.target.name}.json"

    def _last_good_name(self) -> str:
        try:
            return self._last_good.read_text(encoding="ascii", errors="replace")
        except FileNotFoundError:
            return ""


def _file_names(root: Path) -> list[str]:
    """Return the relative paths of the files in a folder, or "." for a single file."""
    paths = (root, *root.rglob("*"))
    return sorted(str(path.relative_to(root)) for path in paths if path.is_file())


def _describe(root: Path) -> Iterator[tuple[bytes, int, int]]:
    for name in _file_names(root):
        with suppress(FileNotFoundError):  # a temporary file of an index library
            status = (root / name).stat()
            yield os.fsencode(name), status.st_size, status.st_mtime_ns


def _link(source: Path, names: list[str], destination: Path) -> None:
    """Recreate a file or folder durably with hard links, or by copying where there are none."""
    subfolders = [
        path.relative_to(source) for path in (source, *source.rglob("*")) if path.is_dir()
    ]
    for subfolder in subfolders:
        (destination / subfolder).mkdir((source / subfolder).stat().st_mode | stat.S_IRWXU)
    for name in names:
        original = (source / name).resolve()
        try:
            os.link(original, destination / name)
        except OSError:
            mode = mode_of(original, is_folder=False)
            with original.open("rb") as reader, replacing(destination / name, mode) as writer:
                shutil.copyfileobj(reader, writer, CHUNK_BYTES)
    for subfolder in subfolders:
        folders.sync_folder(destination / subfolder)
