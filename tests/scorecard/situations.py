"""The situations of the scorecard: what goes wrong, and for how long.

All times in the scorecard are seconds since `EPOCH`. A program does something at regular *ticks*,
and tick 0 is at `EPOCH`. Trouble begins just before the inputs of that tick arrive.
"""

from collections.abc import Callable
from datetime import UTC, datetime
from enum import Enum, auto
from math import inf
from urllib.error import HTTPError

from attrs import frozen
from zmq import ZMQError

EPOCH = datetime(2026, 3, 3, 2, tzinfo=UTC)
MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR
TROUBLE_BEGINS = -10
CALL_TIME = 3


class ServiceError(Exception):
    """An exception class that belongs to the application."""


class Trouble(Enum):
    NONE = auto()
    BAD_INPUT = auto()
    OUTAGE = auto()
    NO_WORKER = auto()
    NO_APPROVER = auto()
    PAUSE = auto()


@frozen
class Situation:
    """One column of the scorecard.

    Attributes:
        trouble: what goes wrong.
        duration: how long the trouble lasts.
        make_error: creates the exception of a failing call.
        bad_inputs: how many inputs of a tick are bad. They are its first ones.
        bad_interval: the time between ticks with bad inputs; 0 if only tick 0 has them.
        failure_time: how long a failing call takes.
        fails_after_effect: whether a failing call has had its effect.
        is_declared: whether the program lists the error in `no_retry_for`.
        is_sudden: whether the inputs of tick -1 arrive only two minutes before the trouble.
        is_corrected: whether somebody sends a correction of the bad input after ten minutes.
        corrects_during_attempt: whether the correction waits until the bad input is being retried.
    """

    trouble: Trouble
    duration: float = inf
    make_error: Callable[[], Exception] = ConnectionRefusedError
    bad_inputs: int = 1
    bad_interval: int = 0
    failure_time: int = CALL_TIME
    fails_after_effect: bool = False
    is_declared: bool = False
    is_sudden: bool = False
    is_corrected: bool = False
    corrects_during_attempt: bool = False

    @property
    def ends(self) -> float:
        return TROUBLE_BEGINS + self.duration

    def has(self, trouble: Trouble, at: float) -> bool:
        """Return whether there is a kind of trouble at a time."""
        return self.trouble is trouble and TROUBLE_BEGINS <= at < self.ends


def _make_404() -> Exception:
    error = HTTPError("https://example.org/", 404, "Not Found", {}, None)
    error.close()  # it is also a response, which warns if it is collected while open
    return error


def _make_own_error_from_404() -> Exception:
    error = ServiceError()
    error.__cause__ = _make_404()
    return error


def _make_key_error() -> Exception:
    """Return the error of a job that reads a result from an error document."""
    try:
        return {"error": "try again later"}["result"]
    except KeyError as error:
        return error


def _bad_input(make_error: Callable[[], Exception], duration: float = inf, **details) -> Situation:
    return Situation(Trouble.BAD_INPUT, duration, make_error, **details)


_LONG_WEEKEND = 3 * DAY + 2 * HOUR + 30 * MINUTE

SITUATIONS = {
    "calm": Situation(Trouble.NONE, 0),
    # One input always fails.
    "404": _bad_input(_make_404),
    "own": _bad_input(ServiceError),
    "declared": _bad_input(ServiceError, is_declared=True),
    "from": _bad_input(_make_own_error_from_404),
    "after": _bad_input(_make_404, fails_after_effect=True),
    "fixed": _bad_input(_make_404, is_corrected=True),
    "fixed-busy": _bad_input(_make_404, is_corrected=True, corrects_during_attempt=True),
    # Several inputs always fail. In "gone", one of the sources of each tick no longer exists.
    "three": _bad_input(_make_404, bad_inputs=3),
    "often": _bad_input(_make_404, bad_interval=4 * HOUR),
    "often-declared": _bad_input(ServiceError, bad_interval=4 * HOUR, is_declared=True),
    "gone": _bad_input(ConnectionRefusedError, bad_interval=1),
    # One input fails for a while, and then works. In "provider", one of several is down.
    "slow": _bad_input(_make_404, 12 * MINUTE),
    "slow-file": _bad_input(FileNotFoundError, 12 * MINUTE),
    "slow-own": _bad_input(ServiceError, 12 * MINUTE),
    "slow-2h": _bad_input(_make_404, 2 * HOUR),
    "provider": _bad_input(ConnectionRefusedError, 20 * MINUTE),
    # The service refuses all connections.
    "4m": Situation(Trouble.OUTAGE, 4 * MINUTE),
    "20m": Situation(Trouble.OUTAGE, 20 * MINUTE),
    "4h": Situation(Trouble.OUTAGE, 4 * HOUR),
    "9h": Situation(Trouble.OUTAGE, 9 * HOUR),
    "2d": Situation(Trouble.OUTAGE, 2 * DAY),
    # An outage has another error. ZMQError stands for that of any library that coord does not know.
    "1m-own": Situation(Trouble.OUTAGE, MINUTE, ServiceError),
    "20m-own": Situation(Trouble.OUTAGE, 20 * MINUTE, ServiceError),
    "4h-own": Situation(Trouble.OUTAGE, 4 * HOUR, ServiceError),
    "20m-library": Situation(Trouble.OUTAGE, 20 * MINUTE, ZMQError, is_sudden=True),
    "20m-timeout": Situation(Trouble.OUTAGE, 20 * MINUTE, TimeoutError, failure_time=30),
    "20m-document": Situation(Trouble.OUTAGE, 20 * MINUTE, _make_key_error),
    # Nothing fails, but nothing can run.
    "away": Situation(Trouble.NO_WORKER, _LONG_WEEKEND),
    "pause": Situation(Trouble.PAUSE, _LONG_WEEKEND),
    "weekend": Situation(Trouble.NO_APPROVER, 2 * DAY + HOUR),
}

# The situations that a program meets unless it chooses others.
COMMON = ("404", "declared", "after", "slow", "4m", "20m", "4h-own", "20m-library", "away")
FOR_FREQUENT = ("slow-2h",)
FOR_DAILY = ("2d",)
FOR_SCHEDULED = ("pause",)

# Further situations, for the programs in which they could make a difference.
OTHER_ERRORS = ("own", "slow-file", "slow-own", "provider", "1m-own", "20m-own", "20m-timeout")
MANY_BAD_INPUTS = ("often", "often-declared")
CORRECTIONS = ("fixed", "fixed-busy")
