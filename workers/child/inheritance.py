"""What forks inherit from the import of the application, and must not share (Linux).

A fork should behave like a child that has imported the application itself, so it gets its own open
files and random generators. If the import leaves anything that cannot be separated in this way,
the application is not forked.

- Open files are reopened in each child, so each child has its own file position and `flock` locks.
- Random numbers differ between children. Each child reseeds the modules `random` and
  `numpy.random`, and their generators that were created without a seed. A numpy generator with a
  seed of more than 96 bits is treated as unseeded.
- Event loops, pipes, socket pairs and writable shared memory cannot be separated. Neither can a
  value that was computed from the process index.
- The worker cannot check everything that the import creates. All children get the same copy of
  generated IDs, and of the random generators of other libraries. Each child runs the `atexit`
  handlers.
- `--reload` imports the application again. If the preloading process is killed, its children die
  with it, their attempts count as crashed, and the application is imported again.
"""

import fcntl
import gc
import os
import random
import signal
import socket
import stat
import sys
import threading
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

from coord.process.private_apis import foreign
from coord.workers.child_protocol import PROCESS_INDEX

_SEED_BITS_MAX = 96  # numpy takes 128 bits from the system, and does not record that it has
_THREAD_EXIT_S = 0.5  # the system still lists a thread for a moment after it was joined
_THREAD_CHECK_S = 0.01
# pyarrow's allocator returns unused memory in this thread. It handles forks, and works without it.
_OPTIONAL_THREAD = "jemalloc_bg_thd"
_INDEX_BYTES = PROCESS_INDEX.encode()  # as in `os.environb`


class Inheritance:
    """The files and generators that an import has left in this process."""

    def __init__(self) -> None:
        self._files: list[int] = []
        self._sockets: list[int] = []
        self._folders: list[Any] = []
        self._kernel_objects: set[str] = set()
        self._has_read_index = False
        self._unseeded: WeakValueDictionary[int, random.Random] = WeakValueDictionary()
        self._unseeded_numpy: list[Any] = []

    @contextmanager
    def recording(self) -> Iterator[None]:
        """Record the files, sockets, folders and unseeded generators that the import leaves.

        `Random.seed` is patched inside the block, because a generator does not reveal later whether
        it was given a seed. So is `os.environ`, from which `process_index` also reads.
        """
        environment_class: Any = type(os.environ)
        get_variable = environment_class.__getitem__

        def recording_get_variable(environment: object, name: str | bytes) -> object:
            self._has_read_index |= name == (PROCESS_INDEX if type(name) is str else _INDEX_BYTES)
            return get_variable(environment, name)

        seed = random.Random.seed

        def recording_seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
            seed(generator, a, version)
            if a is None:
                self._unseeded[id(generator)] = generator
            else:
                self._unseeded.pop(id(generator), None)

        marker: list[object] = []
        earlier_objects = dict(_find_kernel_objects())
        os.environ.pop(PROCESS_INDEX, None)  # else a copy of the environment would read it
        environment_class.__getitem__ = recording_get_variable
        random.Random.seed = recording_seed  # type: ignore[method-assign, assignment]
        try:
            yield
        finally:
            random.Random.seed = seed  # type: ignore[method-assign]
            environment_class.__getitem__ = get_variable
        # `get_objects` omits what the application has frozen, which then includes the marker.
        # Otherwise coord's objects stay frozen, so that the worker keeps sharing their pages.
        if not any(each is marker for each in gc.get_objects()):
            gc.unfreeze()
        gc.collect()
        self._unseeded_numpy = list(
            filter(_lacks_seed, _find_instances("numpy.random", "BitGenerator"))
        )
        self._folders = _find_instances("tempfile", "TemporaryDirectory")
        self._kernel_objects = {
            kind for identity, kind in _find_kernel_objects() if identity not in earlier_objects
        }
        for fd in map(int, os.listdir("/proc/self/fd")):
            with suppress(OSError):  # that of the listing itself
                mode = os.fstat(fd).st_mode
                if stat.S_ISSOCK(mode):
                    self._sockets.append(fd)
                elif stat.S_ISREG(mode) or stat.S_ISDIR(mode):
                    self._files.append(fd)

    def hazards(self) -> Iterator[str]:
        """Yield a description of each effect of the import that makes forking unsafe."""
        if self._has_read_index:
            yield "read its process index, which differs between the children"
        for thread in threading.enumerate():
            if thread is not threading.main_thread():
                yield f"started the thread {thread.name}, which forks do not inherit"
        for name in _threads_after_fork():
            yield f"started a native thread ({name}), as OpenMP does, which forks do not inherit"
        for peer in filter(None, map(_peer_of, self._sockets)):
            yield f"connected to {peer}, and forks would share the connection"
        if self._kernel_objects:
            yield f"created {' and '.join(sorted(self._kernel_objects))}, which forks would share"
        for fd in self._files:
            path = os.readlink(f"/proc/self/fd/{fd}")
            if fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_RDWR:  # a database, or a scratch file
                yield f"opened {path} to read and write, and forks would share it"
            try:
                os.close(_open_again(fd))
            except OSError as error:
                yield f"opened {path}, which forks cannot open again: {error.strerror}"
        for folder in self._folders:
            if os.path.isdir(folder.name):
                yield f"created the folder {folder.name}, which the first fork to exit would delete"

    def delete_folders(self) -> None:
        """Delete the temporary folders, before an exit that skips the exit handlers."""
        for folder in self._folders:
            if getattr(folder, "_delete", True):  # its option `delete`
                folder.cleanup()

    def separate(self) -> None:
        """Give this fork its own positions and locks in files, and its own random numbers."""
        for fd in self._files:
            new_fd = _open_again(fd)
            os.dup2(new_fd, fd, inheritable=os.get_inheritable(fd))
            os.close(new_fd)
        for generator in self._unseeded.values():
            random.Random.seed(generator)
        for bit_generator in self._unseeded_numpy:
            bit_generator.__setstate__(
                type(bit_generator)().__getstate__()
            )  # with the seed for its `spawn`
        if (numpy_random := sys.modules.get("numpy.random")) is not None:
            numpy_random.seed()  # as Python does for the module `random`


def _find_kernel_objects() -> Iterator[tuple[object, str]]:
    """Yield the identity and a description of each object that a fork would not get a copy of."""
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # that of the listing itself
            target = os.readlink(f"/proc/self/fd/{fd}")
            if target == "anon_inode:[eventpoll]":
                yield (fd, target), "an event loop"
            elif target.startswith("anon_inode:"):  # such as eventfd, timerfd and inotify
                kind = target.partition(":")[2].strip("[]")
                yield (fd, target), f"a descriptor of the kind {kind}"
            elif target.startswith("pipe:"):
                yield target, "a pipe"  # a copy of a standard stream is not a new pipe
            elif target.startswith("socket:") and _peer_of(fd, any_type=True) == "":
                yield target, "a pair of sockets"
    for mapping in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions, _, _, inode, *_ = mapping.split()
        if b"w" in permissions and b"s" in permissions:  # also the locks of multiprocessing
            yield (addresses, inode), "shared memory"


def _threads_after_fork() -> list[str]:
    """Fork once, and return the names of the other threads that remain in this process.

    A library that supports forks, such as OpenBLAS, stops its threads before each fork.
    """
    if not list(_native_threads()):
        return []
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # about threads
        pid = os.fork()
    if not pid:
        os._exit(0)
    with suppress(ProcessLookupError, ChildProcessError):  # the application may ignore SIGCHLD
        os.kill(pid, signal.SIGKILL)  # it may hang in a library's fork handler
        os.waitpid(pid, 0)
    deadline_s = time.monotonic() + _THREAD_EXIT_S
    while list(_native_threads()) and time.monotonic() < deadline_s:
        time.sleep(_THREAD_CHECK_S)
    return list(_native_threads())


def _native_threads() -> Iterator[str]:
    """Yield the names of the other threads that a fork would miss, as the system knows them."""
    for task in sorted(Path("/proc/self/task").iterdir()):
        with suppress(OSError):  # it has just ended
            name = (task / "comm").read_text(errors="replace").strip()
            if task.name != str(os.getpid()) and name != _OPTIONAL_THREAD:
                yield name


def _find_instances(module: str, name: str) -> list[Any]:
    """Return all objects of a class, without importing its module."""
    wanted_class = getattr(sys.modules.get(module), name, None)
    # `isinstance` would evaluate lazy proxies.
    return (
        [candidate for candidate in gc.get_objects() if issubclass(type(candidate), wanted_class)]
        if wanted_class
        else []
    )


def _lacks_seed(bit_generator: Any) -> bool:
    """Return whether a numpy generator appears to be seeded from system entropy."""
    sequence = foreign(bit_generator, "seed_seq", "_seed_seq")  # public since numpy 1.25
    entropy = getattr(sequence, "entropy", None)
    return isinstance(entropy, int) and entropy.bit_length() > _SEED_BITS_MAX


def _open_again(fd: int) -> int:
    """Return an independent descriptor at the same position, even if the file was deleted."""
    position = os.lseek(fd, 0, os.SEEK_CUR)
    new_fd = os.open(f"/proc/self/fd/{fd}", fcntl.fcntl(fd, fcntl.F_GETFL) & ~os.O_NOFOLLOW)
    os.lseek(new_fd, position, os.SEEK_SET)
    return new_fd


def _peer_of(fd: int, *, any_type: bool = False) -> object:
    """Return the address at the other end of a stream, or of any socket; "" for a pair of them."""
    was_blocking = os.get_blocking(fd)
    connection = socket.socket(fileno=fd)
    try:
        return (any_type or connection.type == socket.SOCK_STREAM) and connection.getpeername()
    except OSError:  # it is not connected
        return None
    finally:
        os.set_blocking(connection.detach(), was_blocking)  # a default timeout changes it
