"""An early fork of this process, which later stands in for one `python -m MODULE` (Linux).

A new interpreter would repeat the imports that both processes need. The spare is forked after those
imports, but before this process has any other state. It gets its arguments and environment when it
is used, and then looks like a new program to the code that it runs.
"""

import io
import json
import os
import runpy
import signal
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, NoReturn

from coord.process.forks import has_threads_or_files
from coord.process.loaded_modules import skip_loaded_modules
from coord.process.quick_imports import import_permanently

_SIZE_BYTES = 4
_ARGUMENT_ADDRESSES = slice(45, 47)  # arg_start and arg_end of proc_pid_stat(5), after the name
_IGNORED_BY_PYTHON = ("SIGPIPE", "SIGXFSZ")


class Spare(NamedTuple):
    """The forked process, and this process's ends of its standard streams."""

    pid: int
    stdin: socket.socket
    output_fds: tuple[int, int]


_unused: dict[str, Spare] = {}


@contextmanager
def spare_for(package: str) -> Iterator[None]:
    """Keep a spare that can run a package, unless it would differ from a new program.

    The caller must not have changed this process yet, except by importing coord.
    """
    if _is_pristine():
        import_permanently(f"{package}.__main__")
        if not has_threads_or_files() and not _folder_shadows_imports():
            _fork(package)
    try:
        yield
    finally:
        if package in _unused:
            _discard(_unused.pop(package))


def has_spare() -> bool:
    """Whether a spare is waiting to be used."""
    return bool(_unused)


def run_in_spare(command: Sequence[str]) -> Spare | None:
    """Run `python -m PACKAGE ...` in that package's spare, if there is one. The caller reaps it."""
    spare = _unused.pop(command[2], None)
    if spare is None:
        return None
    # Unlike msgspec, json accepts the surrogates that stand for undecodable bytes.
    request = json.dumps([command, dict(os.environ)]).encode()
    with suppress(ConnectionError):  # it has been killed, or could not set its title
        spare.stdin.sendall(len(request).to_bytes(_SIZE_BYTES) + request)
        if spare.stdin.recv(1):
            return spare
    _discard(spare)
    return None


def _is_pristine() -> bool:
    """Whether the standard streams are open, and no agent has instrumented this process."""
    standard_library = os.path.dirname(os.__file__)  # Debian has a sitecustomize of its own there
    for name in sys.modules.keys() & {"sitecustomize", "usercustomize"}:
        if os.path.dirname(sys.modules[name].__file__ or "") != standard_library:
            return False
    return all((sys.stdin, sys.stdout, sys.stderr)) and os.path.exists("/proc/self/cwd")


def _folder_shadows_imports() -> bool:
    """Whether `python -m` would import a file of the current folder, such as `secrets.py`."""
    names = {name.partition(".")[0] for name in sys.modules} - {"__main__"}
    if Path(__file__).parents[2].samefile("/proc/self/cwd"):
        names.remove("coord")
    return any(os.path.exists(name + end) for name in names for end in (".py", "/__init__.py"))


def _fork(package: str) -> None:
    """Fork the spare. Returns only in this process."""
    own_socket, spare_socket = socket.socketpair()
    read_fds, write_fds = zip(os.pipe(), os.pipe(), strict=True)
    spare_fds = (spare_socket.detach(), *write_fds)
    if pid := os.fork():
        for fd in spare_fds:
            os.close(fd)
        _unused[package] = Spare(pid, own_socket, read_fds)
        return
    for standard_fd, fd in enumerate(spare_fds):
        os.dup2(fd, standard_fd)
    for fd in (own_socket.detach(), *read_fds, *spare_fds):
        os.close(fd)
    skip_loaded_modules()
    _run_on_request(package)


def _discard(spare: Spare) -> None:
    spare.stdin.close()  # the spare then exits
    with suppress(ChildProcessError):  # SIGCHLD is ignored, so the kernel has reaped it
        os.waitpid(spare.pid, 0)
    for fd in spare.output_fds:
        os.close(fd)


def _run_on_request(package: str) -> NoReturn:
    """Wait for a command, and run it. After an early exit, the parent starts a program instead."""
    with socket.socket(fileno=os.dup(0)) as parent:
        try:
            set_title([package], Path(sys.executable).name)
            size_bytes = int.from_bytes(parent.recv(_SIZE_BYTES, socket.MSG_WAITALL))
            command, environment = json.loads(parent.recv(size_bytes, socket.MSG_WAITALL))
            _imitate_start(command, environment)
        except OSError, ValueError:
            os._exit(0)
        parent.sendall(b".")
    del sys.modules[f"{package}.__main__"]  # runpy runs it again, under the name `__main__`
    runpy.run_module(package, run_name="__main__", alter_sys=True)
    sys.exit()


def _imitate_start(command: list[str], environment: dict[str, str]) -> None:
    """Set what a new interpreter would get from its command line and from its parent."""
    set_title(command[2:], Path(sys.executable).name)
    sys.orig_argv = command
    sys.argv = command[2:]
    if not sys.flags.safe_path:
        sys.path[0] = os.getcwd()
    os.environ.clear()
    os.environ.update(environment)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for number in signal.Signals:
        if signal.getsignal(number) is signal.SIG_IGN and number.name not in _IGNORED_BY_PYTHON:
            signal.signal(number, signal.SIG_DFL)
    for name in ("stdin", "stdout", "stderr"):
        _reopen_stream(name)


def _reopen_stream(name: str) -> None:
    """Replace a standard stream, which remembers whether it was a terminal or a seekable file."""
    old = getattr(sys, name)
    raw = io.FileIO(old.fileno(), old.mode, closefd=False)
    raw.name = old.name
    is_buffered = hasattr(old.buffer, "raw")  # unless PYTHONUNBUFFERED is set
    new = io.TextIOWrapper(
        type(old.buffer)(raw) if is_buffered else raw,
        old.encoding,
        old.errors,
        newline="\n",
        line_buffering=is_buffered and name == "stderr",
        write_through=old.write_through,
    )
    vars(new)["mode"] = old.mode
    setattr(sys, name, new)
    setattr(sys, f"__{name}__", new)


def set_title(words: Sequence[str], program_name: str) -> None:
    """Change what `ps` shows, so that a signal sent by name misses this copy of a process.

    The title is cut to the length of the original command line.

    Raises:
        OSError: a sandbox or an emulator does not support this.
    """
    fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
    start, end = map(int, fields[_ARGUMENT_ADDRESSES])
    title = os.fsencode("\0".join(words))[: end - start - 1].ljust(end - start, b"\0")
    with open("/proc/self/mem", "r+b", buffering=0) as memory:
        os.pwrite(memory.fileno(), title, start)
    if Path("/proc/self/cmdline").read_bytes() != title:
        raise OSError("the process title has not changed")
    Path("/proc/self/comm").write_bytes(os.fsencode(program_name))
