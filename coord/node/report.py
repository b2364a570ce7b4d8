"""How the parts of a node write to its log, without knowing the logging library."""

from collections.abc import Callable, Mapping

Report = Callable[[str, Mapping[str, object]], None]
"""Reports events for the log: a name and fields."""
