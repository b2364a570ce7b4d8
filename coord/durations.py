"""Formats and parses human-readable durations."""

import re

from coord.errors import Misuse

_UNITS_MS = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
_PART = re.compile(
    r"([0-9]{1,12}(?:\.[0-9]+)?)\s*(ms|d(?:ays?)?|h(?:ours?)?|m(?:inutes?|in)?|s(?:econds?|ec)?)\s*"
)
# Together with hours or seconds, as in "1H30M", an M can only mean minutes.
_LIKE_MONTHS = re.compile(r"[0-9]+\s*M(?:\s*[0-9]+\s*[dD])?")


def parse_ms(text: str) -> int | None:
    """Return the milliseconds of "90s", "1h30m" or "2 days"; None if it is no such text.

    Raises:
        Misuse: it has an "M" that other programs read as months, as in "1M".
    """
    if looks_like_months(text):
        detail = f"the duration {text!r:.100} is ambiguous; write m for minutes, or a month as 30d"
        raise Misuse(f"{detail}. For a monthly schedule, use `repeat`")
    text = text.strip().lower()
    if not text or _PART.sub("", text):
        return None
    parts = _PART.findall(text)
    return round(
        sum(float(count) * _UNITS_MS.get(unit, _UNITS_MS[unit[0]]) for count, unit in parts)
    )


def looks_like_months(text: str) -> bool:
    """Return whether a duration has an "M" that other programs read as months."""
    return bool(_LIKE_MONTHS.fullmatch(text.strip()))


def exact_text(ms: int) -> str:
    """Return a duration in the largest unit that loses nothing: "90m"."""
    unit = next(unit for unit, size_ms in _UNITS_MS.items() if ms % size_ms == 0) if ms else "s"
    return f"{ms // _UNITS_MS[unit]}{unit}"


def span_text(ms: float) -> str:
    """Return a duration in its two largest units: "2 d 3 h", "12 s"."""
    seconds = max(0, int(ms)) // 1000
    sizes = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))
    parts: list[str] = []
    for unit, size in sizes:
        count, seconds = divmod(seconds, size)
        if count or (unit == "s" and not parts):
            parts.append(f"{count} {unit}")
    return " ".join(parts[:2])


def seconds_text(time_ms: int) -> str:
    """Return a time in seconds, without needless decimals."""
    return f"{time_ms / 1000:.3f}".rstrip("0").rstrip(".")
