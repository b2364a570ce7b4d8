"""What holds for all tests.

Hypothesis searches briefly and always alike by default; under `make fuzz`, long and at random. No
deadline per example: a loaded machine is not a bug.
"""

import gc
import os
import signal
import sys

import pytest
import structlog
from hypothesis import settings

from coord.transport.zmtp import raise_file_limit

if sys.platform == "darwin":
    raise_file_limit()  # from 256

# In a shell's background, INT is ignored, and the programs that tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Thousands of collected tests make each full collection slow.
gc.set_threshold(50_000, 20, 20)

settings.register_profile("short", deadline=None, derandomize=True)
settings.register_profile("fuzz", deadline=None, max_examples=3000)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "short"))


@pytest.fixture(autouse=True)
def default_log_configuration() -> None:
    """Workers and beat configure structlog for the whole process; no test inherits that."""
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def no_frozen_objects() -> None:
    """Commands freeze all objects, which hides them from Hypothesis and from searches for leaks."""
    gc.unfreeze()
