"""Starts, kills, stops and continues worker processes, each with its own name."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from attrs import define

from simulation.chaos.jobs import jobs
from simulation.chaos.jobs.plan import Plan

OLD = "old_app"
NEW = "app"


@define
class Member:
    """One worker process."""

    name: str
    app: str
    process: subprocess.Popen[bytes]
    stopped: bool = False

    @property
    def is_alive(self) -> bool:
        """Whether the process exists, stopped or not."""
        return self.process.poll() is None

    @property
    def children(self) -> list[int]:
        """The ids of its child processes."""
        if sys.platform == "linux":
            path = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
            try:
                return [int(pid) for pid in path.read_text().split()]
            except FileNotFoundError:
                return []
        else:
            listing = ["pgrep", "-P", str(self.process.pid), "-f", "coord.workers.child"]
            return list(map(int, subprocess.run(listing, capture_output=True).stdout.split()))


class Fleet:
    """All worker processes of a campaign."""

    def __init__(self, plan: Plan, endpoints: str | Callable[[], str], folder: Path) -> None:
        self.members: list[Member] = []
        self.effects = folder / "effects"
        self.log = folder / "workers.log"
        self._plan = plan
        self._endpoints = endpoints
        self._started = 0
        self._retired: list[Member] = []

    def start(self) -> Member:
        """Start a worker, of the release that has fewer of them."""
        self._started += 1
        name = f"w{self._started}"
        command = [sys.executable, "-m", "coord.cli", "worker", "start", "--isolated", "-n", name]
        old = sum(member.app == OLD for member in self.members)
        app = OLD if 2 * old < len(self.members) else NEW
        path = "durable_app" if app == NEW and self._plan.durable else app
        command += [
            "-A",
            f"simulation.chaos.jobs.jobs:{path}",
            "-c",
            str(self._plan.slots),
            "--fair",
        ]
        command += ["-Q", f"{jobs.QUEUE},{jobs.PACED_QUEUE}", "--ttl", str(self._plan.ttl_s)]
        endpoints = self._endpoints if isinstance(self._endpoints, str) else self._endpoints()
        command += ["--grace", "2", "--endpoints", endpoints, *["--preload"] * self._plan.preload]
        environment = {**os.environ, jobs.EFFECTS: str(self.effects), jobs.WORKER: name}
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        member = Member(name, app, process)
        self.members.append(member)
        return member

    def kill(self, member: Member) -> None:
        """Kill a worker, and start another one."""
        member.process.kill()
        member.process.wait()
        self.members.remove(member)
        self.start()

    def replace(self, member: Member) -> None:
        """Tell a worker to stop with SIGTERM, as a deploy does, and start another one."""
        member.process.terminate()
        self.members.remove(member)
        self._retired.append(member)
        self.start()

    def stop(self, member: Member) -> None:
        """Stop a worker with SIGSTOP."""
        member.process.send_signal(signal.SIGSTOP)
        member.stopped = True

    def go_on(self, member: Member) -> None:
        """Continue a stopped worker."""
        member.process.send_signal(signal.SIGCONT)
        member.stopped = False

    def replace_dead(self) -> int:
        """Replace workers that ended by themselves; return their number."""
        dead = [member for member in self.members if not member.is_alive]
        for member in dead:
            self.members.remove(member)
            self.start()
        return len(dead)

    def end(self) -> None:
        """Terminate all workers."""
        for member in self.members:
            member.process.send_signal(signal.SIGCONT)
            member.process.terminate()
        for member in (*self.members, *self._retired):
            try:
                member.process.wait(15)
            except subprocess.TimeoutExpired:
                member.process.kill()
                member.process.wait()
