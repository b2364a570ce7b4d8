"""Describes the progress of a member that catches up, for `coord status` and `coord doctor`."""

from coord.durations import span_text
from coord.protocol.requests import CatchUpStatus


def catch_up_text(progress: CatchUpStatus) -> str:
    """Return a phrase that follows the member's name."""
    total = max(progress.done_entries + progress.left_entries, 1)
    text = f"is catching up: {100 * progress.done_entries // total}% of {total:,} log entries"
    if progress.left_ms < 0:
        return f"{text}, time left unknown"
    return f"{text}, about {span_text(progress.left_ms)} left"
