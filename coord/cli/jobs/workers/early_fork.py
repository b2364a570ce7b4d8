"""Forks a worker before its options are parsed, so that it and its children import coord once."""

import os
import sys
from contextlib import AbstractContextManager, nullcontext

from coord.process.init_process import stay_as_init
lazy from coord.process.spare import spare_for


def fork_if_worker() -> AbstractContextManager[None]:
    """Keep a spare process for the children, if this interpreter was started to run a worker."""
    is_linux = sys.platform == "linux"
    if not is_linux or not _is_plain_worker_command(sys.orig_argv[1:]):
        return nullcontext()
    if os.getpid() == 1:
        stay_as_init()  # first, because the spare must be a child of the worker
    return spare_for("coord.workers.child")


def _is_plain_worker_command(python_arguments: list[str]) -> bool:
    """Jobs must not inherit options of Python such as -O, or the state of a wrapper script."""
    match python_arguments:
        case ["-m", "coord" | "coord.cli", *words]:
            pass
        case [script, *words] if os.path.basename(script) == "coord":
            pass
        case _:
            return False
    return words[:1] == ["dev"] or words[:2] == ["worker", "start"]
