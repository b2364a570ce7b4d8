"""The stored record of what one receiver knows about one alert."""

from typing import Literal

import msgspec

from coord.workers.alerts.alert import Alert

Trouble = Literal["", "new_error", "after_repair"]
"""Why an open alert is sent again: it has a new error, or has grown again after a repair."""


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one receiver knows about one alert.

    An alert that another alert explains is an *effect* of that *cause*, and is sent with it.

    Attributes:
        alert: the alert as it was last sent, or as it began if it was never sent. For an effect
            that was never sent alone, its state when its cause last explained it.
        sent_unix_ms: when it was last sent, alone or as an effect of its cause; 0 for never.
        has_ended: whether the problem is over. The record stays until the receiver knows that.
        is_silenced: whether the alert was acknowledged after it was last sent.
        incidents: the names of its incidents in a pager, the current one first; none if the URL's
            key names the only one. The next message closes the others.
        seen_extent, seen_errors: the problem's size and errors at the latest check; empty if they
            equal those in `alert`.
        is_repaired: whether the problem has shrunk, and has not grown since.
        trouble: why the open alert counts as a new problem, until that is sent; "" if it does not.
        throttle_unix_ms: each message about `trouble` moves this time an hour into the future.
    """

    alert: Alert
    sent_unix_ms: int = 0
    has_ended: bool = False
    is_silenced: bool = False
    incidents: tuple[str, ...] = ()
    seen_extent: tuple[int, ...] = ()
    seen_errors: tuple[str, ...] = ()
    is_repaired: bool = False
    trouble: Trouble = ""
    throttle_unix_ms: int = 0


Updates = dict[str, Record | None]
"""New records by the names of their alerts. None deletes a record."""
