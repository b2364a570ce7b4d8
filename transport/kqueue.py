"""The kqueue of macOS and the BSDs, with the interface of Linux's epoll."""

import os
import select
import sys
import weakref

# The values of POLLIN and POLLOUT, which `select` does not define on Windows.
READABLE = 1
WRITABLE = 4
_EVENTS_MAX = 1024  # per call; the others are reported by the next one

if sys.platform != "linux" and sys.platform != "win32":
    _FILTERS = {READABLE: select.KQ_FILTER_READ, WRITABLE: select.KQ_FILTER_WRITE}
    _living: weakref.WeakSet[Kqueue] = weakref.WeakSet()

    class Kqueue:
        """One descriptor that is readable while any of the registered ones is ready.

        In a forked child it is closed.
        """

        def __init__(self) -> None:
            self._queue = select.kqueue()
            self._wanted: dict[int, int] = {}
            self.control = self._queue.control
            self.fileno = self._queue.fileno
            _living.add(self)

        def register(self, descriptor: int, events: int) -> None:
            """Watch a descriptor for exactly these events."""
            self._change(descriptor, self._wanted.get(descriptor, 0), events)
            self._wanted[descriptor] = events

        modify = register

        def unregister(self, descriptor: int) -> None:
            """Stop watching a descriptor that is still open."""
            self._change(descriptor, self._wanted.pop(descriptor), 0)

        def poll(self, timeout_s: float) -> list[tuple[int, int]]:
            """Return the ready descriptors with their events; an error counts as ready."""
            ready: dict[int, int] = {}
            most = min(2 * len(self._wanted), _EVENTS_MAX) or 1
            for event in self.control(None, most, timeout_s):
                state = READABLE if event.filter == select.KQ_FILTER_READ else WRITABLE
                ready[event.ident] = ready.get(event.ident, 0) | state
            return list(ready.items())

        def close(self) -> None:
            """Release the descriptor; may be called again."""
            self._queue.close()

        def _change(self, descriptor: int, before: int, after: int) -> None:
            changes = [
                select.kevent(
                    descriptor, kind, select.KQ_EV_ADD if after & event else select.KQ_EV_DELETE
                )
                for event, kind in _FILTERS.items()
                if (before ^ after) & event
            ]
            if changes and not self._queue.closed:
                self.control(changes, 0)

    def _close_inherited() -> None:
        # A child inherits the objects, but not their descriptors. Closed any later, they would
        # close other files that have got the same numbers.
        for queue in list(_living):
            queue.close()

    os.register_at_fork(after_in_child=_close_inherited)
