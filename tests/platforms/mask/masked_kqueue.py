"""`select.kqueue` as kqueue(2) of macOS describes it, made of epoll, timerfd and pidfd."""

import contextlib
import ctypes
import errno
import os
import select
import time
import weakref
from typing import NamedTuple

READ, WRITE, PROC, TIMER = -1, -2, -5, -7
ADD, DELETE, ONESHOT = 0x1, 0x2, 0x10
NOTE_EXIT, NOTE_CONTINUOUS = 0x80000000, 0x80
_epoll = select.epoll
_STATES = {READ: select.POLLIN, WRITE: select.POLLOUT}
_ENDED = select.POLLERR | select.POLLHUP
_libc = ctypes.CDLL(None, use_errno=True)
_queues = weakref.WeakSet()
_slept_s = 0.0


def continuous_s():
    """Return the time of the clock that goes on during sleep."""
    return time.monotonic() + _slept_s


def sleep_machine(seconds):
    """Let time pass that only the continuous clock and its timers count."""
    global _slept_s
    _slept_s += seconds
    for queue in list(_queues):
        for descriptor, due_s in queue.continuous.items():
            _set_timer(descriptor, due_s - continuous_s())


def _set_timer(descriptor, after_s):
    whole, rest = divmod(max(after_s, 1e-6), 1)
    _libc.timerfd_settime(descriptor, 0, (ctypes.c_long * 4)(0, 0, int(whole), int(rest * 1e9)), 0)


class Kevent(NamedTuple):
    ident: int
    filter: int = READ
    flags: int = ADD
    fflags: int = 0
    data: int = 0


class Kqueue:
    def __init__(self):
        self._inner = _epoll()
        self._states = {}
        self._own = {}  # the timers and processes, by their descriptors
        self.continuous = {}
        self.fileno = self._inner.fileno
        _queues.add(self)

    @property
    def closed(self):
        return self._inner.closed

    def close(self):
        self._inner.close()
        self.continuous.clear()
        while self._own:
            os.close(self._own.popitem()[0])

    def control(self, changes, most, timeout_s=None):
        for change in changes or ():
            (self._watch if change.filter in _STATES else self._note)(change)
        found = []
        for descriptor, state in self._inner.poll(timeout_s, most) if most else ():
            if descriptor in self._own:
                found.append(self._own[descriptor])
                self._forget(descriptor)
                continue
            for kind, wanted in _STATES.items():
                if self._states[descriptor] & wanted and state & (wanted | _ENDED):
                    found.append(Kevent(descriptor, kind))
        return found[:most]

    def _watch(self, change):
        before, state = self._states.get(change.ident, 0), _STATES[change.filter]
        if change.flags & DELETE and not before & state:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        after = before & ~state if change.flags & DELETE else before | state
        if after:
            (self._inner.modify if before else self._inner.register)(change.ident, after)
        else:
            self._inner.unregister(change.ident)
        self._states[change.ident] = after

    def _note(self, change):
        for descriptor in [at for at, each in self._own.items() if each[:2] == change[:2]]:
            self._forget(descriptor)
        if change.filter == PROC:
            assert change.fflags == NOTE_EXIT
            descriptor = _libc.syscall(434, change.ident, 0)
        else:
            assert (change.filter, change.flags) == (TIMER, ADD | ONESHOT)
            descriptor = _libc.timerfd_create(time.CLOCK_MONOTONIC, os.O_CLOEXEC)
            _set_timer(descriptor, change.data / 1000)
            if change.fflags & NOTE_CONTINUOUS:
                self.continuous[descriptor] = continuous_s() + change.data / 1000
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        self._own[descriptor] = change
        self._inner.register(descriptor, select.POLLIN)

    def _forget(self, descriptor):
        del self._own[descriptor]
        self.continuous.pop(descriptor, None)
        self._inner.unregister(descriptor)
        os.close(descriptor)


def _not_inherited():
    for queue in list(_queues):
        with contextlib.suppress(OSError):
            queue.close()


os.register_at_fork(after_in_child=_not_inherited)
NAMES = {
    "kqueue": Kqueue,
    "kevent": Kevent,
    "KQ_FILTER_READ": READ,
    "KQ_FILTER_WRITE": WRITE,
    "KQ_FILTER_PROC": PROC,
    "KQ_FILTER_TIMER": TIMER,
    "KQ_EV_ADD": ADD,
    "KQ_EV_DELETE": DELETE,
    "KQ_EV_ONESHOT": ONESHOT,
    "KQ_NOTE_EXIT": NOTE_EXIT,
}
