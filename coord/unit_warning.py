"""Warns about durations whose unit is easy to misread.

`Every(3600)` looks like an hour, but a positional number means milliseconds. "1M" may be intended
as a month, but means a minute. These meanings cannot change, because programs rely on them.
"""

import logging
import math
import re
import warnings
from types import FrameType

# Together with hours or seconds, as in "1H30M", an M can only mean minutes.
_LIKE_MONTHS = re.compile(r"[0-9]+\s*M(?:\s*[0-9]+\s*[dD])?")
_warned: set[tuple[str, int, str, str]] = set()


class UnitWarning(UserWarning):
    """Warns that a plain number passed positionally means milliseconds, not seconds."""


def warn_of_bare_ms(called: str, keyword: str, value: object, caller: FrameType) -> None:
    """Warn that a positional number means milliseconds; only once for each calling line.

    Args:
        called: the name of the function or class.
        keyword: the spelling of the parameter that takes seconds.
        value: the argument. Only a positive, finite number causes a warning.
        caller: the frame that has passed it.
    """
    module = str(caller.f_globals.get("__name__"))
    if module.startswith("coord.") or isinstance(value, bool):
        return
    if not isinstance(value, int | float) or not 0 < value < math.inf:
        return
    file = caller.f_code.co_filename
    line = caller.f_lineno
    if (call_site := (file, line, called, keyword)) in _warned:
        return
    in_seconds = f"{value / 1000:.6f}".rstrip("0").rstrip(".")
    message = (
        f"{called} takes the bare number {value} as milliseconds. Write {keyword}={in_seconds} "
        f"to keep that, {keyword}={value} for seconds, or pass a timedelta"
    )
    warnings.warn_explicit(message, UnitWarning, file, line, module)
    _warned.add(call_site)  # only now, so that a filter which raises does so every time


def looks_like_months(text: str) -> bool:
    """Return whether a duration has an "M" that other programs read as months."""
    return bool(_LIKE_MONTHS.fullmatch(text.strip()))


def warn_of_months(text: str) -> None:
    """Log a warning if a duration is written as other programs write months."""
    if looks_like_months(text):
        logging.getLogger("coord").warning(
            "the M of the duration %r means minutes, not months; write m for minutes", text
        )
