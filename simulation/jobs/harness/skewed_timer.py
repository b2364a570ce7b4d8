"""A Timer with an offset that a test can change, for one process among several."""

from coord.recipes.parts.timer import RECHECK_S, Timer


class SkewedTimer:
    """Shows the time of another timer plus `ahead_ms`."""

    def __init__(self, timer: Timer, ahead_ms: int = 0) -> None:
        self._timer = timer
        self.ahead_ms = ahead_ms

    def now_unix_ms(self) -> int:
        """Return the current time, including the offset."""
        return self._timer.now_unix_ms() + self.ahead_ms

    async def until(self, unix_ms: int) -> None:
        """Return when it shows `unix_ms`; like WallTimer, it notices changes within RECHECK_S."""
        while (left_ms := unix_ms - self.now_unix_ms()) > 0:
            step_ms = min(left_ms, int(RECHECK_S * 1000))
            await self._timer.until(self._timer.now_unix_ms() + step_ms)
