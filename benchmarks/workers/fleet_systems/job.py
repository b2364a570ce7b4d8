"""The job that all systems run, and what a run tells its workers by their environment."""

import fcntl
import json
import os
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.workers.fleet_systems.loads import Load

LOAD = Load(**json.loads(os.environ.get("FLEET_LOAD", "{}")))
GATE = Path("gate")
ENDED = Path("ended")
BEGUN = Path("begun")


class Call(NamedTuple):
    """One job to enqueue."""

    queue: str
    tenant: int
    since_s: float
    seconds: float | None
    text: str = ""


def work(tenant: int, since_s: float, seconds: float | None, text: str) -> int:
    """Sleep, and note the wait. Without `seconds`, keep the slot while the gate is locked."""
    line = f"{time.monotonic() - since_s} {os.environ['FLEET_WORKER']}\n"
    if seconds is None:
        _append(BEGUN, line)
        with GATE.open() as gate:
            fcntl.flock(gate, fcntl.LOCK_SH)
    else:
        time.sleep(seconds)
    _append(ENDED, line)
    return tenant + len(text)


def _append(path: Path, line: str) -> None:
    with path.open("a") as file:
        file.write(line)
