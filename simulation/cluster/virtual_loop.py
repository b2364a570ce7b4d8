"""An asyncio event loop in virtual time, for unmodified coroutines.

The owner of the time calls `turn`, which runs everything that is ready or due, until all tasks
wait. The order depends only on the order of scheduling. Tasks and futures are numbered, so that
sets of them also have a fixed order. Descriptors are only names here, without files.

It is an error if the loop does not come to rest, or if an exception is not handled.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import Context
from typing import Any

from simulation.cluster.violation import Violation

_ROUNDS_MAX = 5_000  # iterations at one time; each runs everything that was ready at its start


class _NumberedTask(asyncio.Task[Any]):
    """A task whose position in a set does not depend on its memory address."""

    def __init__(
        self,
        coro: Coroutine[Any, Any, Any],
        *,
        loop: VirtualLoop,
        context: Context | None = None,
    ) -> None:
        self._number = loop.next_number()
        super().__init__(coro, loop=loop, context=context)

    def __hash__(self) -> int:
        return self._number

    def __eq__(self, other: object) -> bool:
        return self is other


class _NumberedFuture(asyncio.Future[Any]):
    """Likewise."""

    def __init__(self, *, loop: VirtualLoop) -> None:
        self._number = loop.next_number()
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._number

    def __eq__(self, other: object) -> bool:
        return self is other


class VirtualLoop(asyncio.BaseEventLoop):
    """Runs all due callbacks when its owner advances the time.

    Args:
        now_s: its clock, in seconds.
        wake: called when something becomes ready outside of a turn.
    """

    def __init__(self, now_s: Callable[[], float], wake: Callable[[], None]) -> None:
        self._numbers = 0
        super().__init__()
        self._selector = self  # used by BaseEventLoop to wait
        self._now_s = now_s
        self._wake = wake
        self._readers: dict[int, tuple[Callable[..., object], tuple[object, ...]]] = {}
        self._rounds = 0
        self._wait_s: float | None = None
        self.living: dict[asyncio.Task[Any], None] = {}
        """Unfinished tasks, oldest first."""
        self.complaints: list[str] = []
        """What nobody handled."""
        self.set_task_factory(_make_task)
        self.set_exception_handler(_complain)

    def turn(self) -> float | None:
        """Run until everything waits.

        Returns:
            Seconds until the next timer, by this loop's clock; None if there is none.

        Raises:
            Violation: it does not come to rest, or an exception was not handled.
        """
        self._rounds = 0
        self.run_forever()
        if self.complaints:
            raise Violation("; ".join(self.complaints))
        return self._wait_s

    def select(self, timeout_s: float | None) -> list[object]:
        """Wait, as BaseEventLoop requests; here, that ends the turn."""
        if timeout_s == 0:
            self._rounds += 1
            if self._rounds > _ROUNDS_MAX:
                names = sorted(task.get_name() for task in self.living)
                raise Violation(f"busy loop: no rest after {_ROUNDS_MAX} rounds, tasks {names}")
        else:
            self._wait_s = timeout_s
            self.stop()
        return []

    def _process_events(self, events: list[object]) -> None:
        assert not events

    def _write_to_self(self) -> None:
        """Handle call_soon_threadsafe: the loop never sleeps, so only the owner is notified."""
        self._wake()

    def next_number(self) -> int:
        """Return the number for a new task or future."""
        self._numbers += 1
        return self._numbers

    def time(self) -> float:
        """Return its clock."""
        return self._now_s()

    def create_future(self) -> asyncio.Future[Any]:
        """Make a future."""
        return _NumberedFuture(loop=self)

    def add_reader(  # type: ignore[override]
        self, fd: int, callback: Callable[..., object], *args: object
    ) -> None:
        """Call `callback` whenever `fd` is reported as readable."""
        self._readers[fd] = callback, args

    def remove_reader(self, fd: int) -> bool:  # type: ignore[override]
        """Stop calling it."""
        return self._readers.pop(fd, None) is not None

    def readable(self, fd: int) -> None:
        """Report `fd` as readable, once per change."""
        if fd in self._readers and not self.is_closed():
            callback, args = self._readers[fd]
            self.call_soon(callback, *args)
            self._wake()


def _make_task[T](
    loop: asyncio.AbstractEventLoop,
    coro: Coroutine[Any, Any, T],
    **options: Any,
) -> asyncio.Task[T]:
    assert isinstance(loop, VirtualLoop)
    task = _NumberedTask(coro, loop=loop, context=options.get("context"))
    if options.get("name"):
        task.set_name(options["name"])
    loop.living[task] = None
    task.add_done_callback(loop.living.pop)
    return task


def _complain(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    assert isinstance(loop, VirtualLoop)
    what = context.get("future") or context.get("handle") or ""
    loop.complaints.append(f"{context.get('message')}: {context.get('exception')!r} {what}")


async def pause(seconds: float) -> None:
    """Stop a program for a while, in the time of its loop."""
    await asyncio.sleep(seconds)
