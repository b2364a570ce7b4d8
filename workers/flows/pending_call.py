"""A call of an async flow, which notices a forgotten `await`."""

import dis
import sys
from collections.abc import Coroutine, Generator
from types import CoroutineType
from typing import Any

from coord.workers.flows.replay.run import Run
from coord.workers.flows.source import calling_frame, line_text

_MISSING_AWAIT = "`await` is missing before a call of the flow"


class PendingCall[R](Coroutine[Any, Any, R]):
    """A coroutine that must neither be tested for truth nor be a statement by itself.

    Otherwise the function would skip a step or an approval, and Python would only warn.
    """

    def __init__(self, work: Coroutine[Any, Any, R], run: Run) -> None:
        self._work = work
        self._run = run
        self._is_used = False
        frame = calling_frame()
        self._origin = frame.f_code, frame.f_lineno
        run.open_calls.note_created(self._origin)

    def _use(self) -> Coroutine[Any, Any, R]:
        """Mark the call as used, and return the wrapped coroutine."""
        if not self._is_used:
            self._is_used = True
            self._run.open_calls.note_awaited(self._origin)
        return self._work

    def send(self, value: object) -> Any:
        """Send a value into the wrapped coroutine."""
        return self._use().send(value)

    def throw(self, *error: Any) -> Any:
        """Raise an exception in the wrapped coroutine."""
        return self._use().throw(*error)

    def close(self) -> None:
        """Close the wrapped coroutine."""
        self._use().close()

    def __await__(self) -> Generator[Any, None, R]:
        return self._use().__await__()

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return CoroutineType  # for helpers that await only what `inspect.iscoroutine` accepts

    def __getattr__(self, name: str) -> Any:
        return getattr(self._work, name)

    def __bool__(self) -> bool:
        self.close()
        raise TypeError(_MISSING_AWAIT)

    def __del__(self) -> None:
        """Suspend the function if this call was discarded without `await`."""
        if self._is_used or (frame := sys._getframe().f_back) is None:
            return
        # An exception or a `break` may also drop calls, but not by discarding them on their line.
        code = frame.f_code
        is_discarded = dis.opname[code.co_code[frame.f_lasti]] == "POP_TOP"
        if is_discarded and (code, frame.f_lineno) == self._origin:
            self.close()
            line = line_text(code.co_filename, frame.f_lineno)
            self._run.suspend_for_error(TypeError(_MISSING_AWAIT), line)
