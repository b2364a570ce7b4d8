"""Starts and stops a cluster of real processes (`coord up`) for tests and examples.

    with started_cluster(tmp_path, nodes=3) as cluster:
        with coord.connect(cluster.endpoints) as client:
            client.put("a", "1")
        os.kill(cluster.pid(cluster.leader), signal.SIGKILL)

To wait, it checks the ready file regularly, with a time limit.
"""

import atexit
import json
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import attrs

from coord.aliases import Duration, to_seconds
from coord.node.server.free_port import is_free

READY_S = 30.0
STOP_S = 15.0
_POLL_S = 0.02
_PORTS = range(10_100, 32_000, 100)  # above one that browsers refuse, below the ephemeral range
_MARK = 99  # the port of a range on which the process that chose it listens

# Between the choice of a range and the start of its nodes, or while they are stopped, its ports
# look free to other test processes. The marks of the last ranges chosen keep those away.
_marks: deque[socket.socket] = deque()
_MARKS_MAX = 20


@attrs.define
class LocalProcesses:
    """A running `coord up`."""

    process: subprocess.Popen[bytes]
    ready_file: Path
    log_file: Path
    base_port: int

    @property
    def state(self) -> dict[str, Any]:
        """The contents of the ready file."""
        state: dict[str, Any] = json.loads(self.ready_file.read_text())
        return state

    @property
    def leader(self) -> str:
        """The leader's name in the ready file."""
        return str(self.state["leader"])

    @property
    def endpoints(self) -> str:
        """Client addresses of all nodes, as for `--endpoints`."""
        return ",".join(node["client"] for node in self.state["nodes"])

    def pid(self, name: str) -> int | None:
        """Return a node's process id; None while it does not run."""
        (pid,) = (node["pid"] for node in self.state["nodes"] if node["name"] == name)
        return None if pid is None else int(pid)

    def log(self) -> str:
        """Return the output of the nodes and `coord up` so far."""
        return self.log_file.read_text(errors="replace")

    def wait_until(
        self, holds: Callable[[dict[str, Any]], bool], timeout: Duration | None = None
    ) -> None:
        """Wait until the ready file's content satisfies `holds`, or raise TimeoutError."""
        timeout_s = to_seconds("timeout", timeout, 15.0)
        wait_for(lambda: holds(self.state), timeout_s, self.log)


def wait_for(holds: Callable[[], bool], timeout_s: float, explain: Callable[[], str]) -> None:
    """Wait until `holds()` returns True.

    Raises:
        TimeoutError: it did not within `timeout_s`; the message comes from `explain`.
    """
    pause = threading.Event()
    deadline_s = time.monotonic() + timeout_s
    while not holds():
        if time.monotonic() > deadline_s:
            raise TimeoutError(explain())
        pause.wait(_POLL_S)


@contextmanager
def started_cluster(
    folder: Path, *, nodes: int = 3, options: Sequence[str] = (), base_port: int | None = None
) -> Iterator[LocalProcesses]:
    """Run `coord up` during a `with` block.

    Args:
        folder: holds the data, log and ready file. Using the same folder again restarts the cluster
            with its data.
        nodes: number of members.
        options: additional options of `coord up`.
        base_port: see `coord up`; None selects a free one.

    Raises:
        TimeoutError: no leader within half a minute; the message contains the log.
    """
    if base_port is None:
        base_port = free_base_port(nodes)
    ready_file = folder / "ready.json"
    log_file = folder / "up.log"
    ready_file.unlink(missing_ok=True)
    command = [sys.executable, "-m", "coord.cli", "up", "--isolated", "--nodes", str(nodes)]
    command += ["--data-dir", str(folder / "data"), "--base-port", str(base_port), "--throwaway"]
    command += ["--ready-file", str(ready_file), "--log-level", "warning", *options]
    with log_file.open("ab") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
    cluster = LocalProcesses(process, ready_file, log_file, base_port)
    try:
        wait_for(lambda: ready_file.exists() or process.poll() is not None, READY_S, cluster.log)
        if process.poll() is not None:
            raise TimeoutError(f"coord up exited with status {process.returncode}: {cluster.log()}")
        yield cluster
    finally:
        stop(process)


def stop(process: subprocess.Popen[bytes]) -> int:
    """End a process with TERM, or with KILL after a time limit; return its exit code."""
    if process.poll() is None:
        process.send_signal(signal.SIGTERM)
    try:
        return process.wait(STOP_S)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()


def free_base_port(nodes: int) -> int:
    """Return a random base port whose ports are all free.

    No other process that asks here gets the same one while this process lives, or until this
    process has chosen 20 more.

    Raises:
        OSError: there is none.
    """
    for base_port in random.SystemRandom().sample(_PORTS, len(_PORTS)):
        mark = _mark(base_port + _MARK)
        if mark is None:
            continue
        ports = [base_port + 10 * i + kind for i in range(1, nodes + 1) for kind in (1, 2, 3, 4)]
        ports.append(base_port + 80)  # of its console
        if all(is_free("127.0.0.1", port) for port in ports):
            _marks.append(mark)
            if len(_marks) > _MARKS_MAX:
                _marks.popleft().close()
            return base_port
        mark.close()
    raise OSError("no free ports")


@atexit.register
def _close_marks() -> None:
    while _marks:
        _marks.pop().close()


def _mark(port: int) -> socket.socket | None:
    """Listen on a port; None if somebody does already."""
    mark = socket.socket()
    try:
        mark.bind(("127.0.0.1", port))
        mark.listen()
    except OSError:
        mark.close()
        return None
    return mark
