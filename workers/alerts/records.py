"""The stored record of what one receiver knows about one alert."""

import msgspec

from coord.workers.alerts.alert import Alert
from coord.workers.doctor.backlog import HOUR_MS

FIRST_PAUSE_MS = HOUR_MS


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one receiver knows about one alert.

    An alert that another alert explains is an *effect* of that *cause*, and is sent with it.

    Attributes:
        alert: the alert as it was last sent, or as it began if it was never sent. A repair lowers
            its extent and kinds. For an effect that was never sent alone, its state when its cause
            last explained it.
        sent_unix_ms: when it was last sent, alone or as an effect of its cause; 0 for never.
        has_ended: whether the problem is over. The record stays until the receiver knows that.
        is_silenced: whether the alert was acknowledged after it was last sent.
        incidents: the names of its incidents in a pager, the current one first; none if the URL's
            key names the only one. The next message closes the others.
        seen_extent: the amount of lost work at the latest check; empty if it is that of `alert`.
        has_new_kind: whether a new kind of error has lasted for the delay, and was not sent yet.
        pause_ms: how long growth waits after the start of the pause.
        pause_unix_ms: when the pause started, if a reminder has moved `sent_unix_ms` since; else 0.
    """

    alert: Alert
    sent_unix_ms: int = 0
    has_ended: bool = False
    is_silenced: bool = False
    incidents: tuple[str, ...] = ()
    seen_extent: tuple[int, ...] = ()
    has_new_kind: bool = False
    pause_ms: int = FIRST_PAUSE_MS
    pause_unix_ms: int = 0


Updates = dict[str, Record | None]
"""New records by the names of their alerts. None deletes a record."""
