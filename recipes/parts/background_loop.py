"""The retry loop for all background work of recipes.

A loop either works, or has set and logged its `error`. It survives temporary errors: an outage, a
lost session, a withdrawn permission. It ends only if its client is closed, or with a `Misuse`.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import NoReturn

from coord.client.retrying import keep_running
from coord.errors import CoordError, Misuse, Refused

REFUSED_S = 0.8  # an extra pause after a refusal, which lasts until a role is changed

log = logging.getLogger("coord")


class BackgroundLoop:
    """Repeats a step for as long as it runs.

    Args:
        label: the loop's name in the log.
        ends: further error types that end the loop.
        changed: called, in place of logging, whenever `error` is set or cleared.
    """

    def __init__(
        self,
        label: str = "",
        *,
        ends: tuple[type[CoordError], ...] = (),
        changed: Callable[[], None] | None = None,
    ) -> None:
        self.error: CoordError | None = None
        """Why the last step has failed; None once one works."""
        self.failures = 0
        """How many steps in a row have failed."""
        self._label = label
        self._fatal_errors: tuple[type[CoordError], ...] = (Misuse, *ends)
        self._on_change = changed

    async def repeat(self, step: Callable[[], Awaitable[object]]) -> NoReturn:
        """Await `step()` repeatedly. The step must call `works` once it has succeeded."""

        async def run_step() -> None:
            if isinstance(self.error, Refused):
                await asyncio.sleep(REFUSED_S)
            await step()

        await keep_running(run_step, self._on_error, on=CoordError)

    def works(self) -> None:
        """Clear the error."""
        if self.error is not None:
            self.error = None
            self.failures = 0
            if self._on_change is None:
                log.info("%s has recovered", self._label)
            else:
                self._on_change()

    def fails(self, error: CoordError) -> None:
        """Set the error."""
        self.error = error
        self.failures += 1
        if self._on_change is not None:
            self._on_change()
        elif self.failures == 1:
            log.warning("%s was interrupted and will retry: %s", self._label, error)

    def _on_error(self, error: CoordError) -> None:
        if isinstance(error, self._fatal_errors):
            raise error
        self.fails(error)
