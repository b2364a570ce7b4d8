"""Calls systemctl, and other programs of the system."""

import shlex
import subprocess
import sys
from pathlib import Path

from coord.errors import NotDone
from coord.machine.layout import Machine


def systemctl_of(machine: Machine) -> str | None:
    """Return the machine's systemctl: under another root than `/`, only `bin/systemctl` there."""
    if machine.is_real:
        return "systemctl" if Path("/run/systemd/system").is_dir() else None
    own = machine.root / "bin/systemctl"
    return str(own) if own.exists() else None


def systemctl(machine: Machine, *arguments: str) -> bool:
    """Run systemctl; if the machine has none, print the line and return False.

    Raises:
        NotDone: it has failed.
    """
    program = systemctl_of(machine)
    if program is None:
        sys.stderr.write(f"no systemd, so not run: {shlex.join(('systemctl', *arguments))}\n")
        return False
    run(program, *arguments)
    return True


def run(*command: str) -> None:
    """Run a program, whose messages go to standard error.

    Raises:
        NotDone: it is missing or has failed.
    """
    try:
        code = subprocess.run(command, stdin=subprocess.DEVNULL, check=False).returncode
    except OSError as error:
        raise NotDone(f"cannot run {command[0]}: {error.strerror}") from error
    if code:
        raise NotDone(f"`{shlex.join(command)}` has ended with {code}")
