"""What a test runner has set for this process.

The plugin for pytest is loaded into every test suite. It sets these values here, so that a suite
that does not use jobs never imports them.
"""

import os
import sys
from collections.abc import Awaitable, Callable
from typing import Any

GUARD_VARIABLE = "COORD_TEST_GUARD"
"""Is "on" in the subprocesses of a guarded test. "off" lets them, and unittest, connect."""

store_guard: Callable[[Any], Awaitable[Any]] | None = None
"""If set, an App passes its connections to this function instead of connecting to a cluster."""
checks_failures = True
"""The default of a test kit's `check_failures`."""


def is_unittest_running() -> bool:
    """Tell whether a runner of `unittest` is in the middle of its tests."""
    # Runners register their results there, so that Ctrl-C can stop them. A result outlives its run.
    results = list(getattr(sys.modules.get("unittest.signals"), "_results", ()))
    return any(getattr(result, "_testRunEntered", False) for result in results)


def is_guarded() -> bool:
    """Tell whether this process runs `unittest`, or was started by a guarded test of pytest."""
    setting = os.environ.get(GUARD_VARIABLE)
    return setting == "on" or (setting != "off" and is_unittest_running())
