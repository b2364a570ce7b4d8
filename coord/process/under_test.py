"""What a test runner has set for this process.

The plugin for pytest is loaded into every test suite. It sets these values here, so that a suite
that does not use jobs never imports them.
"""

from collections.abc import Awaitable, Callable
from typing import Any

store_guard: Callable[[Any], Awaitable[Any]] | None = None
"""If set, an App passes its connections to this function instead of connecting to a cluster."""
checks_failures = True
"""The default of a test kit's `check_failures`."""
