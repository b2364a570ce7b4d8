"""Starts, kills and stops the processes of the demonstration: nodes and workers.

Each writes its log to the folder of the demonstration. When this process ends, however that
happens, the kernel ends them, too.
"""

import asyncio
import os
import signal
import socket
import sys
from asyncio.subprocess import DEVNULL, Process
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from attrs import frozen

STOP_DEADLINE_S = 10.0


@frozen
class Program:
    """A process to run: its name, and its command line after the interpreter."""

    name: str
    arguments: tuple[str, ...]


@frozen
class Node:
    """A node of the cluster and its address for clients."""

    name: str
    client: str
    program: Program


class Processes:
    """Runs programs by name."""

    def __init__(self, logs: Path) -> None:
        self._logs = logs
        self._running: dict[str, Process] = {}
        self._waits: set[asyncio.Task[None]] = set()
        self.surprise = asyncio.Event()
        """Set when a program has ended without being killed or stopped by this class."""

    def pid(self, name: str) -> int:
        """Return the process id of a running program."""
        return self._running[name].pid

    @property
    def ended(self) -> list[str]:
        """The programs that ended by themselves, and how, as text."""
        codes = {name: process.returncode for name, process in self._running.items()}
        return [
            f"{name} exited with code {code}: {_last_line(self._logs / f'{name}.log')}"
            for name, code in codes.items()
            if code is not None
        ]

    async def start(self, program: Program) -> None:
        """Start a program; its output is appended to its log."""
        assert program.name not in self._running
        with (self._logs / f"{program.name}.log").open("ab") as log:
            process = await asyncio.create_subprocess_exec(
                sys.executable,
                *program.arguments,
                stdin=DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._running[program.name] = process
        wait = asyncio.create_task(self._await_end(program.name, process))
        self._waits.add(wait)
        wait.add_done_callback(self._waits.discard)

    async def kill(self, name: str) -> None:
        """Kill a program with SIGKILL and wait for its end."""
        process = self._running.pop(name)
        process.kill()
        await process.wait()

    def freeze(self, name: str) -> None:
        """Stop a program with SIGSTOP, until it is killed or `thaw` is called."""
        _send(self._running[name], signal.SIGSTOP)

    def thaw(self, name: str) -> None:
        """Continue a stopped program."""
        _send(self._running[name], signal.SIGCONT)

    async def stop(
        self, names: Sequence[str] | None = None, number: signal.Signals = signal.SIGTERM
    ) -> None:
        """Send a signal to programs (by default all), and KILL to those that take too long."""
        chosen = list(self._running) if names is None else [n for n in names if n in self._running]
        processes = [self._running.pop(name) for name in chosen]
        for process in processes:
            _send(process, number)
        waits = [asyncio.ensure_future(process.wait()) for process in processes]
        if not waits:
            return
        _, late = await asyncio.wait(waits, timeout=STOP_DEADLINE_S)
        for process in processes:
            _send(process, signal.SIGKILL)
        if late:
            await asyncio.wait(late)

    async def _await_end(self, name: str, process: Process) -> None:
        await process.wait()
        if self._running.get(name) is process:
            self.surprise.set()


def node_programs(count: int, directory: Path) -> list[Node]:
    """Return the nodes of a local cluster on free ports, with their data in `directory`."""
    ports = _free_ports(2 * count)
    places = [
        (f"n{i + 1}", f"tcp://127.0.0.1:{ports[2 * i]}", f"tcp://127.0.0.1:{ports[2 * i + 1]}")
        for i in range(count)
    ]
    members = ",".join(f"{name}={peer}" for name, peer, _ in places)
    return [
        Node(
            name,
            client,
            Program(
                name,
                (
                    *("-m", "coord.cli", "serve", "--isolated", "--name", name),
                    *("--data-dir", str(directory / name)),
                    *("--listen-peer", peer, "--listen-client", client),
                    *("--initial-cluster", members, "--parent-pid", str(os.getpid())),
                ),
            ),
        )
        for name, peer, client in places
    ]


def worker_program(name: str, endpoints: str, directory: Path) -> Program:
    """Return the command line of one worker of the build."""
    module = "coord.demo.member"
    arguments = (str(os.getpid()), endpoints, name, str(directory))
    return Program(name, ("-m", module, *arguments))


def _free_ports(count: int) -> list[int]:
    """Return free ports; all are kept open until the last is found, so that none is repeated."""
    with ExitStack() as stack:
        ports = []
        for _ in range(count):
            holder = stack.enter_context(socket.socket())
            holder.bind(("127.0.0.1", 0))
            ports.append(int(holder.getsockname()[1]))
        return ports


def _last_line(log: Path) -> str:
    lines = log.read_text(errors="replace").split("\n")
    return next((line.strip() for line in reversed(lines) if line.strip()), "no output")


def _send(process: Process, number: signal.Signals) -> None:
    if process.returncode is None:
        process.send_signal(number)
