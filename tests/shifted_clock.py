"""What tests must know of `.ci/at-time`, which shifts the clock with libfaketime."""

import os

import pytest

VARIABLES = {k: v for k, v in os.environ.items() if k == "LD_PRELOAD" or "FAKE" in k}
"""For a process that does not inherit the environment, and must be on the same clock."""
POSTGRES = "the time limits of PostgreSQL never expire"
FORKS = "libfaketime's shared memory rightly keeps a worker from forking"


def skip_if_shifted(because: str) -> None:
    if "FAKETIME" in os.environ:
        pytest.skip(f"this machine has a shifted clock, on which {because}")
