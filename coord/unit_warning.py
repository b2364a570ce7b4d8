"""Warns of a bare number that means milliseconds only because of its position.

Every other bare duration is in seconds, so `Every(3600)` reads as an hour. Programs rely on its
meaning, which therefore stays.
"""

import math
import warnings
from types import FrameType

_warned: set[tuple[str, int, str, str]] = set()


class UnitWarning(UserWarning):
    """A bare number that was passed by position means milliseconds, not seconds."""


def warn_of_bare_ms(called: str, keyword: str, value: object, caller: FrameType) -> None:
    """Warn once for each line of a program, whatever the value is the next time.

    Args:
        called: the name of the function or class.
        keyword: the spelling of the parameter that takes seconds.
        value: the argument. Only a number whose unit matters is warned of.
        caller: the frame that has passed it.
    """
    module = str(caller.f_globals.get("__name__"))
    if module.startswith("coord.") or isinstance(value, bool):
        return
    if not isinstance(value, int | float) or not 0 < value < math.inf:
        return
    file, line = caller.f_code.co_filename, caller.f_lineno
    if (place := (file, line, called, keyword)) in _warned:
        return
    in_seconds = f"{value / 1000:.6f}".rstrip("0").rstrip(".")
    message = (
        f"{called} takes the bare number {value} as milliseconds. Write {keyword}={in_seconds} "
        f"to keep that, {keyword}={value} for seconds, or pass a timedelta"
    )
    warnings.warn_explicit(message, UnitWarning, file, line, module)
    _warned.add(place)  # only now, so that a filter which raises does so every time
