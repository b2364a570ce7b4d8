"""Machines that are folders with an address of their own, and run all services of a server."""

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import attrs
import psutil

from tests.waiting import until

SYSTEMCTL = Path(__file__).with_name("systemctl.py")
SHOP = """
from coord.workers import App

app = App()

@app.job
def add(a: int, b: int) -> int:
    return a + b

@app.job
def chain() -> str:
    return add.enqueue(20, 22).id

@app.periodic("0 0 29 2 *")
@app.job
def leap() -> None: ...
"""


@attrs.define
class Host:
    """A machine with coord, the application `shop`, and a stand-in for systemd."""

    root: Path
    variables: dict[str, str] = attrs.field(factory=dict)
    """Of its shell."""

    def __attrs_post_init__(self) -> None:
        for folder in ("bin", "srv/app"):
            (self.root / folder).mkdir(parents=True)
        (self.root / "srv/app/shop.py").write_text(SHOP)
        (self.root / "bin/systemctl").write_text(
            f'#!/bin/sh\nSTAND_IN_ROOT={self.root} exec {sys.executable} {SYSTEMCTL} "$@"\n'
        )
        (self.root / "bin/systemctl").chmod(0o755)

    @property
    def environment(self) -> dict[str, str]:
        return {
            **{name: value for name, value in os.environ.items() if not name.startswith("COORD_")},
            "PATH": f"{self.root}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(self.root / "srv/app"),
            "COORD_HOME": str(self.root / "embedded"),
            "COORD_ROOT": str(self.root),
            **self.variables,
        }

    def command(self, line: str) -> list[str]:
        return shlex.split(line)

    def run(self, line: str, *, fails: bool = False, **variables: str) -> str:
        """Run a command line; return its output, or its error if it is meant to fail."""
        done = subprocess.run(
            self.command(line),
            cwd=self.root,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=240,
        )
        assert bool(done.returncode) == fails, f"{line}: {done.stdout}{done.stderr}{self.logs()}"
        return (done.stderr if fails else done.stdout).strip()

    def python(self, code: str, **variables: str) -> str:
        return self.run(shlex.join([sys.executable, "-c", code]), fails=False, **variables)

    def logs(self) -> str:
        return "".join(f"\n{file.name}:\n{file.read_text()}" for file in self.root.glob("*.log"))

    def wait_for_log(self, unit: str, text: str) -> None:
        until(lambda: text in (self.root / f"{unit}.log").read_text(), self.logs)

    def processes(self) -> list[psutil.Process]:
        """Return those of its services, with their children."""
        found = []
        for file in self.root.glob("*.pid"):
            try:
                process = psutil.Process(int(file.read_text()))
                found += [process, *process.children(recursive=True)]
            except psutil.NoSuchProcess:
                continue
        return found

    def lose_power(self) -> None:
        """End all its services at once."""
        for process in self.processes():
            try:
                process.send_signal(signal.SIGKILL)
            except psutil.NoSuchProcess:
                continue
        for file in self.root.glob("*.pid"):
            file.unlink()
