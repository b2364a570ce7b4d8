"""Refuses to wait for the effect of a call that the caller's own open transaction holds back.

Such a wait could never end, because the transaction commits only after it. The calls are kept in a
context variable, so other threads and requests can wait for the same job or pipeline.
"""

from collections.abc import Callable
from contextvars import ContextVar

from attrs import frozen

from coord.errors import Misuse


@frozen(eq=False)
class _HeldCall:
    row_id: str
    target: str
    is_uncommitted: Callable[[], bool]
    previous: _HeldCall | None


_last_call = ContextVar[_HeldCall | None]("uncommitted calls", default=None)


def note_uncommitted(row_id: str, target: str, is_uncommitted: Callable[[], bool]) -> None:
    """Record a call that waits for a commit; `target` is the ID that it signals, or ""."""
    previous = _last_call.get()
    while previous is not None and not previous.is_uncommitted():
        previous = previous.previous
    _last_call.set(_HeldCall(row_id, target, is_uncommitted, previous))


def refuse_uncommitted(subject: str, *, is_wait: bool = False) -> None:
    """Raise Misuse if the caller's open transaction starts this job or pipeline.

    A wait is also refused if the transaction signals it.
    """
    call = _last_call.get()
    while call is not None:
        is_started = subject == call.row_id
        if (is_started or (is_wait and subject == call.target)) and call.is_uncommitted():
            raise Misuse(
                f"{subject} is {'enqueued' if is_started else 'signalled'} only when its "
                "transaction commits; use it after the `atomic` block, or in transaction.on_commit"
            )
        call = call.previous
