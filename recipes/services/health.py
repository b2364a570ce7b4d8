"""Runs the health check of a registered instance, in the instance's own process."""

import asyncio
import inspect
import logging
from collections.abc import Callable
from typing import NoReturn

from coord.client.concurrency.callbacks import is_async
from coord.recipes.parts.threads import in_thread
from coord.recipes.parts.timer import WallTimer
from coord.recipes.services.records import Unhealthy

FAILURES_MAX = 3

log = logging.getLogger("coord")


class HealthCheck:
    """Calls a function at intervals, and counts its consecutive failures.

    Args:
        check: fails if it raises, returns False, or takes longer than the interval.
        interval_s: the time between the starts of two calls.
        label: names the instance in the log.
    """

    def __init__(self, check: Callable[[], object], interval_s: float, label: str) -> None:
        self._check = check
        self._interval_s = interval_s
        self._label = label
        self._failures = 0
        self._failing_since_unix_ms = 0
        self._thread: asyncio.Future[object] | None = None
        self.is_passing = False
        """Whether the last call has passed; false before the first."""
        self.unhealthy: Unhealthy | None = None
        """Set after `FAILURES_MAX` consecutive failures, until a call passes."""

    async def run(self, changed: Callable[[], None]) -> NoReturn:
        """Check until cancelled. Call `changed` when the check starts to pass or is unhealthy."""
        loop = asyncio.get_running_loop()
        while True:
            due_s = loop.time() + self._interval_s
            deadline = asyncio.timeout_at(due_s)
            try:
                async with deadline:
                    result = await self._call()
            except Exception as error:  # noqa: BLE001 - any error of the check is a failure
                # Only the type is stored, because the message may contain a password.
                late = f"took longer than {self._interval_s:g} s"
                reason = late if deadline.expired() else f"raised {type(error).__name__}"
                self._fail(reason, changed, None if deadline.expired() else error)
            else:
                if result is False:
                    self._fail("returned False", changed)
                else:
                    self._pass(changed)
            await asyncio.sleep(due_s - loop.time())

    async def _call(self) -> object:
        result = self._check() if is_async(self._check) else await self._call_in_thread()
        return await result if inspect.isawaitable(result) else result

    async def _call_in_thread(self) -> object:
        if self._thread is not None and not self._thread.done():
            # A thread cannot be cancelled, so a check that hangs must not start more of them.
            await asyncio.wait((self._thread,))
        self._thread = in_thread(self._check)
        self._thread.add_done_callback(_ignore_late_error)
        await asyncio.wait((self._thread,))
        return self._thread.result()

    def _pass(self, changed: Callable[[], None]) -> None:
        if self.unhealthy is not None:
            log.info("%s is healthy again", self._label)
        self._failures = 0
        self.unhealthy = None
        if not self.is_passing:
            self.is_passing = True
            changed()

    def _fail(
        self, reason: str, changed: Callable[[], None], error: Exception | None = None
    ) -> None:
        self.is_passing = False
        self._failures += 1
        if self._failures == 1:
            self._failing_since_unix_ms = WallTimer().now_unix_ms()
        if self._failures == FAILURES_MAX:
            log.warning("%s is unhealthy: its check %s", self._label, reason, exc_info=error)
            self.unhealthy = Unhealthy(self._failing_since_unix_ms, f"the check {reason}")
            changed()


def _ignore_late_error(call: asyncio.Future[object]) -> None:
    """Keep asyncio from logging the error of a call that has already counted as too slow."""
    if not call.cancelled():
        call.exception()
