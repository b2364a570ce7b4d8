"""Every pair of the guide's recommendations, and what its jobs must have done."""

from itertools import combinations

FEATURES = (
    "strict", "outbox", "unique", "order", "limit", "retry_for", "schedule", "durable", "async",
)  # fmt: skip
PAIRS = {"_and_".join(pair): pair for pair in combinations(FEATURES, 2)}
FAILURES = 5  # of a job with retry_for; by default, it would be dead after these


def expected(pair: tuple[str, ...]) -> list[str]:
    """Return the lines that the calls 1 and 2 write; a schedule makes only the first call."""
    held = "".join(f" {each}" for each in ("limit", "order") if each in pair)
    lines = [f"1 failed{held}"] * (FAILURES if "retry_for" in pair else 0) + [f"1 done{held}"]
    lines += [] if {"unique", "schedule"} & set(pair) else [f"2 done{held}"]
    return normal(pair, lines)


def normal(pair: tuple[str, ...], lines: list[str]) -> list[str]:
    """Leave out what may differ: how often a schedule has fired, and an order that nobody keeps."""
    if "schedule" in pair:
        end = next((at for at, line in enumerate(lines, 1) if "done" in line), 0)
        return lines[:end]
    return lines if "order" in pair else sorted(lines)
