"""Members of one cluster as separate processes, which can be started, killed, moved and emptied.

For tests and campaigns that change the members; otherwise, local_cluster is simpler. All addresses
are on loopback.
"""

import os
import shutil
import subprocess
import sys
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path

import attrs

import coord
from coord.errors import CoordError
from coord.protocol.requests import MembersReply
from coord.testing.local_cluster import free_base_port, stop, wait_for

PLACES = 20  # number of addresses for a fleet
READY_S = 30.0
_ASK_MS = 1_000.0


@attrs.define
class Machine:
    """The addresses and the process of one member."""

    name: str
    place: int
    folder: Path
    options: tuple[str, ...] = ()
    code: Path | None = None
    """The root folder of the version that it runs; None: this one."""
    process: subprocess.Popen[bytes] | None = None
    transport: str = ""
    """Its COORD_TRANSPORT; empty: that of this process."""

    @property
    def is_up(self) -> bool:
        """Whether its process runs."""
        return self.process is not None and self.process.poll() is None


class NodeFleet:
    """Any number of members on this machine."""

    def __init__(self, folder: Path, options: Sequence[str] = ()) -> None:
        """Create a fleet without members.

        Args:
            folder: for data folders and logs.
            options: additional options of `coord serve` for every member.
        """
        self.machines: dict[str, Machine] = {}
        self._folder = folder
        self._options = ("--log-level", "warning", *options)
        self.scheme = "tcp"
        """The scheme of client addresses: tls if clients have certificates, else tcp."""
        self._base_port = free_base_port(PLACES)
        self._free_places = deque(range(1, PLACES + 1))

    # --- addresses --------------------------------------------------------------------------

    def peer(self, name: str) -> str:
        """The peer address of a member."""
        return f"{self.scheme}://127.0.0.1:{self._base_port + 10 * self._place(name) + 1}"

    def client(self, name: str) -> str:
        """The client address of a member."""
        return f"{self.scheme}://127.0.0.1:{self._base_port + 10 * self._place(name) + 2}"

    def http(self, name: str) -> str:
        """The address for a member's health endpoints, if enabled."""
        return f"http://127.0.0.1:{self._base_port + 10 * self._place(name) + 3}"

    def _place(self, name: str) -> int:
        return self._machine(name).place

    def _machine(self, name: str) -> Machine:
        if name not in self.machines:
            place = self._free_places.popleft()
            self.machines[name] = Machine(name, place, self._folder / name)
        return self.machines[name]

    # --- what happens to members -------------------------------------------------------------

    def found(self, *names: str) -> None:
        """Start the first members of a new cluster."""
        cluster = ",".join(f"{name}={self.peer(name)}" for name in names)
        for name in names:
            self.start(name, "--initial-cluster", cluster)

    def join(self, name: str, at: str, *options: str) -> None:
        """Start a new member that joins through member `at`."""
        self.start(name, "--join", self.client(at), *options)

    def start(self, name: str, *options: str) -> None:
        """Start a member; one with data needs no options."""
        machine = self._machine(name)
        assert not machine.is_up
        command = [sys.executable, "-m", "coord.cli", "serve", "--name", name]
        if machine.code is None:
            command += ["--isolated"]
        command += ["--data-dir", str(machine.folder), "--listen-peer", self.peer(name)]
        command += ["--listen-client", self.client(name), *self._options, *options]
        machine.options = options
        variables = {"COORD_TRANSPORT": machine.transport} if machine.transport else {}
        with self.log_file(name).open("ab") as log:
            machine.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=machine.code,
                env=os.environ | variables,
            )

    def start_again(self, name: str) -> None:
        """Start a member by the same command as before."""
        self.start(name, *self.machines[name].options)

    def run_code(self, name: str, code: Path | None) -> None:
        """Run another version of a member from its next start on; None: this one.

        Args:
            name: a member that is stopped or does not exist yet.
            code: the folder with that version's packages, in which the member is started. The
                fleet's own folder must be absolute.
        """
        self._machine(name).code = code

    def use_transport(self, name: str, transport: str) -> None:
        """Set a member's COORD_TRANSPORT from its next start on."""
        self._machine(name).transport = transport

    def kill(self, name: str) -> None:
        """Kill a member, as in a power failure."""
        process = self.machines[name].process
        assert process is not None
        process.kill()
        process.wait()

    def stop(self, name: str) -> int:
        """Stop a member regularly; return its exit code."""
        process = self.machines[name].process
        assert process is not None
        return stop(process)

    def empty(self, name: str) -> None:
        """Replace the disk of a stopped member."""
        assert not self.machines[name].is_up
        shutil.rmtree(self.machines[name].folder)

    def move(self, name: str) -> str:
        """Give a stopped member another address; return its new peer address."""
        machine = self.machines[name]
        assert not machine.is_up
        self._free_places.append(machine.place)
        machine.place = self._free_places.popleft()
        return self.peer(name)

    def forget(self, name: str) -> None:
        """Remove the machine of a removed member after its process has ended."""
        self.await_end(name)
        self._free_places.append(self.machines.pop(name).place)

    def await_end(self, name: str, timeout_s: float = READY_S) -> int:
        """Wait until a member has exited by itself; return its exit code."""
        process = self.machines[name].process
        assert process is not None
        return process.wait(timeout_s)

    # --- looking ----------------------------------------------------------------------------

    def log_file(self, name: str) -> Path:
        """The path of a member's log output."""
        return self._folder / f"{name}.log"

    def log(self, name: str) -> str:
        """A member's log output so far."""
        return self.log_file(name).read_text(errors="replace")

    def endpoints(self) -> str:
        """Client addresses of all running members."""
        return ",".join(
            self.client(name) for name, machine in self.machines.items() if machine.is_up
        )

    def await_voters(self, *names: str, timeout_s: float = READY_S) -> MembersReply:
        """Wait until exactly these members vote, and all answer and know a leader.

        Raises:
            TimeoutError: they do not; the message lists the members.
        """
        seen: list[MembersReply | CoordError] = []

        def serves(name: str) -> bool:
            return client.status(self.client(name), timeout=_ASK_MS / 1000).leader != 0

        def are_settled() -> bool:
            try:
                reply = client.members(timeout=_ASK_MS / 1000)
                seen.append(reply)
                members = reply.members
                voters = {member.name for member in members if member.role in ("leader", "voter")}
                is_settled = voters == set(names) == {member.name for member in members}
                return is_settled and all(map(serves, names))
            except CoordError as error:
                seen.append(error)
                return False

        with coord.connect(self.endpoints()) as client:
            wait_for(are_settled, timeout_s, lambda: f"{seen[-1:]}")
        return next(answer for answer in reversed(seen) if isinstance(answer, MembersReply))

    def leader(self) -> str:
        """Return who leads."""
        with coord.connect(self.endpoints()) as client:
            return next(
                member.name for member in client.members().members if member.role == "leader"
            )

    def end(self) -> None:
        """Stop whoever runs."""
        running = [
            machine.process for machine in self.machines.values() if machine.process is not None
        ]
        for process in running:
            if process.poll() is None:
                process.terminate()
        for process in running:
            stop(process)


@contextmanager
def started_fleet(
    folder: Path, *names: str, options: Sequence[str] = (), transports: Sequence[str] = ()
) -> Iterator[NodeFleet]:
    """Run a cluster of these first members during a `with` block.

    The members use `transports` in turn. By default, all use the transport of this process.
    """
    fleet = NodeFleet(folder, options)
    for name, transport in zip(names, cycle(transports)):
        fleet.use_transport(name, transport)
    try:
        fleet.found(*names)
        fleet.await_voters(*names)
        yield fleet
    finally:
        fleet.end()
