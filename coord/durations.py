"""Writes durations for people."""


def span_text(ms: float) -> str:
    """Return a duration in its two largest units: "2 d 3 h", "12 s"."""
    seconds = max(0, int(ms)) // 1000
    sizes = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))
    told: list[str] = []
    for unit, size in sizes:
        count, seconds = divmod(seconds, size)
        if count or (unit == "s" and not told):
            told.append(f"{count} {unit}")
    return " ".join(told[:2])


def seconds_text(time_ms: int) -> str:
    """Return a time in seconds, without needless decimals."""
    return f"{time_ms / 1000:.3f}".rstrip("0").rstrip(".")
