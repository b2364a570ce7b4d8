"""The embedded store: a one-member cluster on this machine.

The first client that connects starts it. It is shared by all, keeps running, and is started again
if a client needs it after it has exited. A file lock decides which process starts it. That process
passes its locked descriptor to the node, so the lock is held exactly as long as the node runs,
however it exits. All others just connect, and wait until the node listens.
"""

import contextlib
import functools
import hashlib
import logging
import os
import socket
import subprocess
import sys
import time
import warnings
from collections.abc import Mapping
from pathlib import Path
lazy import fcntl  # not on Windows, whose clients import this module
lazy import tempfile

import attrs

from coord.client.config.embedded_folder import open_private, prepare_folder
from coord.client.config.settings import NO_CREATE_VARIABLE, embedded_home, is_enabled
from coord.errors import Misuse, Unavailable
from coord.process.file_sync import NO_SYNC_WARNING
from coord.transport.addresses import SOCKET_PATH_BYTES_MAX as SOCKET_PATH_BYTES_MAX
from coord.transport.zmtp_wire import GREETING, ready

NAME = "n1"
NO_SYNC_VARIABLE = "COORD_EMBEDDED_UNSAFE_NO_FSYNC"
START_MS_MAX = 10_000.0
_PAUSE_MS_MAX = 50.0
_ENDING_PAUSE_MS = 2.0
_LOG_TAIL_BYTES = 4_000
_GREETING_BYTES_MAX = 1_024


@attrs.frozen
class EmbeddedPlace:
    """The folders of the embedded store.

    Attributes:
        home: contains the lock (with the node's process id), the log file, the data and the
            sockets.
        sockets: the path to use for sockets: `home`, or a link to it if that path is too long for a
            socket's address.
        is_chosen: whether the user has chosen this store, as with COORD_HOME or `coord dev`.
    """

    home: Path
    sockets: Path
    is_chosen: bool = attrs.field(default=True, eq=False)

    @property
    def client_address(self) -> str:
        """Client address of the node."""
        return f"ipc://{self.client_socket}"

    @property
    def peer_address(self) -> str:
        """Peer address of the node, which is not used."""
        return f"ipc://{self.sockets / 'peer'}"

    @property
    def client_socket(self) -> Path:
        """The socket file that appears when the node listens."""
        return self.sockets / "client"


def place_of(environment: Mapping[str, str]) -> EmbeddedPlace:
    """Return the place of the embedded store; create its folder, accessible only to this user.

    Raises:
        Misuse: the folder cannot be created, this user has no home, or this is Windows.
    """
    if sys.platform == "win32":
        detail = (
            "Windows has no embedded store; specify a cluster, for example with COORD_ENDPOINTS"
        )
        raise Misuse(detail)
    home = embedded_home(environment).absolute()
    try:
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise Misuse(f"embedded store: {error}") from error
    prepare_folder(home)
    is_chosen = bool(environment.get("COORD_HOME")) or environment.get(NO_CREATE_VARIABLE) == "0"
    if len(os.fsencode(home / "client")) <= SOCKET_PATH_BYTES_MAX:
        return EmbeddedPlace(home, home, is_chosen)
    digest = hashlib.blake2b(os.fsencode(home), digest_size=8).hexdigest()
    sockets = Path(tempfile.gettempdir(), f"coord-{os.getuid()}-{digest}")
    return EmbeddedPlace(home, sockets, is_chosen)


def ensure_running(environment: Mapping[str, str] | None = None) -> str:
    """Return the address of the embedded store; start it if it is not running.

    Args:
        environment: environment with COORD_HOME; None: that of this process.

    Raises:
        Misuse: its folder cannot be used.
        Unavailable: the node exited during its start, or did not listen within ten seconds; the
            message has the end of its log.
    """
    place = place_of(os.environ if environment is None else environment)
    start_if_gone(place)
    return place.client_address


def start_if_gone(place: EmbeddedPlace) -> None:
    """Start the node unless a running process holds its lock.

    Raises:
        Misuse, Unavailable: as in `ensure_running`.
        OSError: its folder was deleted.
    """
    lock = os.open(place.home / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        is_gone = _take(lock)
        if place.sockets != place.home:
            _link_sockets(place, is_gone)
        if is_gone:
            _start(place, lock)
        # Otherwise it is running, or another process is starting it.
    finally:
        # The node has its own copy of the descriptor, which keeps the lock.
        os.close(lock)


def remove_stale_sockets(place: EmbeddedPlace) -> None:
    """Remove the sockets that a killed node has left, which `shutil.copytree` cannot copy."""
    sockets = [place.home / name for name in ("client", "peer") if (place.home / name).is_socket()]
    if not sockets:
        return
    with open(place.home / "lock", "a+b", opener=open_private) as lock:
        if _take(lock.fileno()):  # otherwise a node has started, and these are its sockets
            for path in sockets:
                path.unlink(missing_ok=True)


def _link_sockets(place: EmbeddedPlace, is_gone: bool) -> None:
    """Create the short link to the sockets, which all programs share."""
    link = place.sockets
    try:
        if (
            link.is_dir()
            and not link.is_symlink()
            and (is_gone or (place.home / "client").exists())
        ):
            # This was the socket folder of older versions.
            for name in ("client", "peer"):
                (link / name).unlink(missing_ok=True)
            link.rmdir()
        with contextlib.suppress(FileExistsError):
            link.symlink_to(place.home)
        if link.lstat().st_uid != os.getuid():
            raise Misuse(
                f"{link} belongs to another user, so the embedded store cannot use it; have it "
                "removed, or set COORD_HOME to another folder"
            )
    except OSError as error:
        raise Misuse(f"embedded store: {error}") from error


def _take(lock: int) -> bool:
    """Take the lock unless a running process holds it; wait for a process that is being killed."""
    give_up_s = time.monotonic() + START_MS_MAX / 1000.0
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if not _is_ending(os.pread(lock, 32, 0)) or time.monotonic() > give_up_s:
                return False
            time.sleep(_ENDING_PAUSE_MS / 1000.0)
        else:
            return True


def _is_ending(holder: bytes) -> bool:
    """Whether the process with this id is exiting but still has its files open.

    Clients can still connect to it for a moment, and would then not start it again.
    """
    try:
        stat = Path(f"/proc/{int(holder)}/stat").read_text()
    except OSError, ValueError:
        return False  # unknown, or not started yet
    return stat.rpartition(")")[2].split()[0] in ("Z", "X")


def _start(place: EmbeddedPlace, lock: int) -> None:
    if not sys.executable:
        raise Misuse("this Python cannot start the embedded store's process; set an endpoint")
    if not place.is_chosen:
        _warn_of_start(place.home)
    # Left over from a killed node: nobody is listening, because we hold the lock.
    place.client_socket.unlink(missing_ok=True)
    command = _command(place)
    if is_enabled(NO_SYNC_VARIABLE, os.environ):
        command.append("--unsafe-no-fsync")
        warnings.warn(f"{NO_SYNC_VARIABLE}: {NO_SYNC_WARNING}", RuntimeWarning, stacklevel=1)
    with open(place.home / "node.log", "ab", opener=open_private) as log:
        node = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=place.home,
            env=_environment(),
            pass_fds=(lock,),
            start_new_session=True,
            umask=0o077,  # its sockets and files belong only to this user, whatever COORD_HOME is
        )
    os.truncate(lock, 0)
    os.pwrite(lock, f"{node.pid}\n".encode(), 0)
    _wait(place, node)


@functools.cache  # once per process, however often the store is restarted
def _warn_of_start(home: Path) -> None:
    # Not a module-level logger, which `logging.config.dictConfig` would disable by default.
    logging.getLogger("coord.embedded").warning(
        "COORD_ENDPOINTS is not set, so coord is starting an embedded store in %s. Other machines "
        "and containers cannot see its jobs and keys, and they are lost with that folder. Set "
        "COORD_ENDPOINTS to your cluster's address. To use this store without a warning, set "
        "COORD_HOME to that folder.",
        home,
    )


def _command(place: EmbeddedPlace) -> list[str]:
    return [
        *(sys.executable, "-P", "-m", "coord.cli", "serve", "--isolated"),
        *("--name", NAME),
        *("--data-dir", str(place.home / "data")),
        *("--listen-peer", place.peer_address),
        *("--listen-client", place.client_address),
        *("--initial-cluster", f"{NAME}={place.peer_address}"),
        *("--log-level", "warning"),
    ]


def _environment() -> dict[str, str]:
    """Return the node's environment: the same code, with assertions enabled."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONOPTIMIZE"}
    environment["PYTHONPATH"] = os.pathsep.join(_module_folders())
    return environment


def _module_folders() -> list[str]:
    """Return the module search path of this process, including the standard library.

    The program's own folder, which Python puts first, is omitted unless it contains coord: a file
    such as `resource.py` there would hide a standard module from the node.
    """
    source = str(Path(__file__).resolve().parents[3])
    program = getattr(sys.modules.get("__main__"), "__file__", None) or ""
    folders = [os.path.abspath(folder) for folder in sys.path]
    if folders[:1] != [source] and folders[:1] in ([os.getcwd()], [os.path.dirname(program)]):
        del folders[0]
    return list(dict.fromkeys((*folders, source)))


def _wait(place: EmbeddedPlace, node: subprocess.Popen[bytes]) -> None:
    """Wait until the node serves, checking at increasing intervals whether it listens."""
    give_up_s = time.monotonic() + START_MS_MAX / 1000.0
    pause_ms = 2.0
    while not _greets(place, give_up_s):
        if node.poll() is not None:
            raise Unavailable(f"the embedded store exited during startup: {_log_tail(place)}")
        if time.monotonic() > give_up_s:
            raise Unavailable(
                f"the embedded store (process {node.pid}) is still starting and is not listening "
                f"yet; try again ({_log_tail(place)})"
            )
        time.sleep(pause_ms / 1000.0)
        pause_ms = min(pause_ms * 1.5, _PAUSE_MS_MAX)
    # The node keeps running without us. This prevents Python's warning about an unfinished process.
    node.returncode = 0


def _greets(place: EmbeddedPlace, give_up_s: float) -> bool:
    """Whether the node greets a connection. It listens before it has read and checked its data."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(max(give_up_s - time.monotonic(), _PAUSE_MS_MAX / 1000.0))
        try:
            probe.connect(os.fspath(place.client_socket))
            probe.sendall(GREETING + ready(b"DEALER"))
            return bool(probe.recv(_GREETING_BYTES_MAX))
        except TimeoutError:
            return True  # a large store takes longer, and requests wait for it
        except OSError:
            return False


def _log_tail(place: EmbeddedPlace) -> str:
    written = (place.home / "node.log").read_bytes()[-_LOG_TAIL_BYTES:]
    return written.decode(errors="replace").strip().splitlines()[-1] if written else "no log"
