"""Looks after a client's leases while its machine is suspended or its event loop is blocked."""

from collections.abc import Callable

from coord.client.clock import Alarm
from coord.client.driver_parts.binding import Binding
from coord.client.driver_parts.timers import TickTimer
from coord.client.sans_io.leases import RENEW_FRACTION, KeptLease
from coord.client.sans_io.packets import NEVER_MS
from coord.client.watchdog import Watchdog, Watched


class LeaseGuard:
    """Owns the alarm, which calls `on_alarm` when a lease may have expired, and the watchdog.

    Invariant: each of the two is created when a lease first needs it, and is never replaced.

    Attributes:
        alarm_at_ms: when the alarm is due; NEVER_MS if no lease needed it when it was last set.
    """

    def __init__(
        self, binding: Binding, client: Watched, tick_timer: TickTimer, on_alarm: Callable[[], None]
    ) -> None:
        self._binding = binding
        self._client = client
        self._tick_timer = tick_timer
        self._on_alarm = on_alarm
        self._alarm: Alarm | None = None
        self._watchdog: Watchdog | None = None
        self.alarm_at_ms = NEVER_MS

    def set_alarm(self, at_ms: float) -> None:
        """Set an alarm for the next lease expiry, as the loop's timers ignore suspensions."""
        self.alarm_at_ms = at_ms
        if at_ms < NEVER_MS:
            if self._alarm is None:
                self._alarm = Alarm(self._binding.loop, self._on_alarm)
            self._alarm.set(at_ms / 1000.0)

    def renew_while_blocked(self, kept: KeptLease, ttl_ms: float, blocked_ms_max: float) -> None:
        """Let the watchdog renew a lease while the loop is blocked, for a limited time."""
        kept.blocked_ms_max = blocked_ms_max
        if self._watchdog is None:
            self._watchdog = Watchdog(self._client)
        self._watchdog.expect(ttl_ms)

    def explain_loss(self, kept: KeptLease) -> str:
        """Describe the block of the loop that has just cost a lease; "" if there was none."""
        now_ms = self._client.now_ms()
        current_block_ms = (self._tick_timer.due_ms, now_ms)
        for since_ms, until_ms in (current_block_ms, self._tick_timer.last_block_ms):
            is_long = until_ms - since_ms >= kept.ttl_ms / RENEW_FRACTION
            if is_long and now_ms - until_ms < kept.ttl_ms:
                why = ", or its process was suspended"
                if self._watchdog is not None and kept.blocked_ms_max:
                    why = self._watchdog.why_not_renewed(kept, since_ms, until_ms)
                return (
                    f"the event loop was blocked for at least {(until_ms - since_ms) / 1000:.1f} s"
                    f"{why}; the time to live is {kept.ttl_ms / 1000:g} s"
                )
        return ""

    def close(self) -> None:
        """Stop the alarm and the watchdog."""
        if self._alarm is not None:
            self._alarm.close()
        if self._watchdog is not None:
            self._watchdog.close()
