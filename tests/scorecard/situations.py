"""The situations of the scorecard: what goes wrong, and for how long.

All times in the scorecard are seconds since `EPOCH`. A program does something at regular *ticks*,
and tick 0 is at `EPOCH`. Trouble begins just before the inputs of that tick arrive.
"""

from collections.abc import Callable
from datetime import UTC, datetime
from enum import Enum, auto
from urllib.error import HTTPError

from attrs import frozen

EPOCH = datetime(2026, 3, 3, 2, tzinfo=UTC)
MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR
TROUBLE_BEGINS = -10


class ServiceError(Exception):
    """An exception class that belongs to the application."""


class Trouble(Enum):
    NONE = auto()
    BAD_INPUT = auto()
    OUTAGE = auto()
    NO_WORKER = auto()
    PAUSE = auto()


@frozen
class Situation:
    """One column of the scorecard.

    Attributes:
        trouble: what goes wrong.
        make_error: creates the exception of a failing call.
        duration: how long an outage, a pause or the absence of workers lasts.
        bad_interval: the time between ticks with a bad input; 0 if only tick 0 has one.
        fails_after_effect: whether a failing call has had its effect.
        is_partial: whether an outage affects only the first input of each tick.
        trait: only programs with this trait meet the situation; "" for all.
    """

    trouble: Trouble
    make_error: Callable[[], Exception] = ConnectionError
    duration: int = 0
    bad_interval: int = 0
    fails_after_effect: bool = False
    is_partial: bool = False
    trait: str = ""

    @property
    def ends(self) -> int:
        return TROUBLE_BEGINS + self.duration


def _make_404() -> Exception:
    error = HTTPError("https://example.org/", 404, "Not Found", {}, None)
    error.close()  # it is also a response, which warns if it is collected while open
    return error


def _make_own_error() -> Exception:
    return ServiceError("unexpected response")


def _make_own_error_from_404() -> Exception:
    error = _make_own_error()
    error.__cause__ = _make_404()
    return error


_LONG_WEEKEND = 3 * DAY + 2 * HOUR + 30 * MINUTE

SITUATIONS = {
    "calm": Situation(Trouble.NONE),
    # The first input of tick 0 always fails.
    "404": Situation(Trouble.BAD_INPUT, _make_404),
    "own": Situation(Trouble.BAD_INPUT, _make_own_error),
    "from": Situation(Trouble.BAD_INPUT, _make_own_error_from_404, trait="undo"),
    "after": Situation(Trouble.BAD_INPUT, _make_404, fails_after_effect=True),
    # Somebody corrects that input after ten minutes.
    "fixed": Situation(Trouble.BAD_INPUT, _make_404, trait="corrections"),
    # Later ticks have a bad input too: some of them, or all because one source no longer exists.
    "often": Situation(Trouble.BAD_INPUT, _make_404, bad_interval=4 * HOUR, trait="frequent"),
    "gone": Situation(Trouble.BAD_INPUT, bad_interval=1, trait="sources"),
    # The service refuses all connections.
    "1m": Situation(Trouble.OUTAGE, duration=MINUTE),
    "4m": Situation(Trouble.OUTAGE, duration=4 * MINUTE),
    "20m": Situation(Trouble.OUTAGE, duration=20 * MINUTE),
    "4h": Situation(Trouble.OUTAGE, duration=4 * HOUR),
    "2d": Situation(Trouble.OUTAGE, duration=2 * DAY),
    # Only one of two providers does so.
    "20m-p": Situation(Trouble.OUTAGE, duration=20 * MINUTE, is_partial=True, trait="tolerant"),
    # The application wraps an outage in its own class.
    "1m-w": Situation(Trouble.OUTAGE, _make_own_error, MINUTE),
    "20m-w": Situation(Trouble.OUTAGE, _make_own_error, 20 * MINUTE),
    "4h-w": Situation(Trouble.OUTAGE, _make_own_error, 4 * HOUR),
    "away": Situation(Trouble.NO_WORKER, duration=_LONG_WEEKEND),
    "pause": Situation(Trouble.PAUSE, duration=_LONG_WEEKEND, trait="scheduled"),
}
