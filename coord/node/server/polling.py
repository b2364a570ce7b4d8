"""Decides whether the loop polls for a moment before it sleeps. Pure.

Waking a sleeping CPU delays the next step of a write, so polling helps a client that writes again
immediately. Between jobs that arrive one by one, it would only waste CPU time.
"""

_POLL_MS = 1.0
_AVERAGED_STEPS = 16  # the hit rate is a moving average over about this many steps
_HIT_RATE_MIN = 0.75  # below this, polling is not worth its CPU time


class Polling:
    """Polls after each step if most recent steps were *hits*: a poll would have caught them."""

    def __init__(self) -> None:
        self._poll_end_ms = 0.0
        self._hit_rate = 0.0

    @property
    def until_ms(self) -> float:
        """Until when to poll; 0: not at all."""
        return self._poll_end_ms if self._hit_rate >= _HIT_RATE_MIN else 0.0

    def note_step(self, began_ms: float, ended_ms: float) -> None:
        """Note an iteration of the loop that has made progress, with or without polling."""
        is_hit = began_ms <= self._poll_end_ms
        self._hit_rate += (is_hit - self._hit_rate) / _AVERAGED_STEPS
        self._poll_end_ms = ended_ms + _POLL_MS
