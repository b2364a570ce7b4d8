"""Stands in for systemctl where there is no systemd: starts and stops what unit files say.

Knows start, stop, restart, try-restart, is-active, and enable and disable with --now, of services.
Timers never fire, and no start waits until its service is ready.
STAND_IN_ROOT holds the units, and takes their logs and process ids.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

from coord.process.exits import wait_for_exit

STOP_S = 15.0
ROOT = Path(os.environ["STAND_IN_ROOT"])


def settings_of(unit: str) -> list[tuple[str, str]]:
    """Return the lines of a unit; one made for an instance goes before the template."""
    template, _, instance = unit.partition("@")
    names = (f"{unit}.service", f"{template}@.service")
    files = [folder / name for folder in (ROOT, ROOT / "etc/systemd/system") for name in names]
    text = next(file for file in files if file.exists()).read_text()
    return _assignments(text.replace("%i", instance))


def _assignments(text: str) -> list[tuple[str, str]]:
    return re.findall(r"^(\w+)=(.*)$", re.sub(r"(?m)^(\w+=)'(.*)'$", r"\1\2", text), re.MULTILINE)


def launch(unit: str) -> subprocess.Popen[bytes]:
    """Run the command of a unit, which gets none of coord's variables from the caller."""
    environment = {name: os.environ[name] for name in os.environ if not name.startswith("COORD_")}
    settings = settings_of(unit)
    for name, value in settings:
        if name == "Environment":
            environment.update(_assignments(value))
        elif name == "EnvironmentFile" and (value[0] != "-" or Path(value[1:]).exists()):
            environment.update(_assignments(Path(value.removeprefix("-")).read_text()))
    words = shlex.split(dict(settings)["ExecStart"])
    with (ROOT / f"{unit}.log").open("ab") as log:
        return subprocess.Popen(
            [re.sub(r"\$\{(\w+)\}", lambda name: environment[name[1]], word) for word in words],
            cwd=dict(settings).get("WorkingDirectory", "/"),
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )


def start(unit: str) -> None:
    """Start a unit unless it runs; it outlives this process."""
    if is_active(unit):
        return
    process = launch(unit)
    if ("Type", "oneshot") in settings_of(unit):
        sys.exit(process.wait())
    (ROOT / f"{unit}.pid").write_text(str(process.pid))


def is_active(unit: str) -> bool:
    """Whether the process of a unit runs."""
    pid_file = ROOT / f"{unit}.pid"
    return pid_file.exists() and is_running(int(pid_file.read_text()))


def stop(unit: str) -> None:
    """End a unit by TERM, after a deadline by KILL, and wait until it has ended."""
    pid_file = ROOT / f"{unit}.pid"
    if not pid_file.exists():
        return
    pid = int(pid_file.read_text())
    pid_file.unlink()
    if not is_running(pid):
        return
    stop_s = float(dict(settings_of(unit)).get("TimeoutStopSec", STOP_S))
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
        if wait_for_exit(pid, stop_s):
            return


def is_running(pid: int) -> bool:
    """Whether a process is there and has not ended."""
    try:
        status = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False
    return status.rpartition(")")[2].split()[0] != "Z"


def main() -> None:
    """Do what the arguments say."""
    words = [word for word in sys.argv[1:] if not word.startswith("--")]
    verb, *units = words
    is_now = "--now" in sys.argv
    for unit in (each.removesuffix(".service") for each in units):
        if unit.endswith(".timer"):
            continue
        if verb == "is-active":
            sys.exit(0 if is_active(unit) else 3)
        if verb == "try-restart" and is_active(unit):
            stop(unit)
            start(unit)
        if verb in ("stop", "restart") or (verb == "disable" and is_now):
            stop(unit)
        if verb in ("start", "restart") or (verb == "enable" and is_now):
            start(unit)


if __name__ == "__main__":
    main()
