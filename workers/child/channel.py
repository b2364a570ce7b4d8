"""The pipes between a child and its worker, and a thread that reads them while a job runs.

A running job must learn that it is cancelled, and waiting jobs can be taken back, so another thread
has to read meanwhile. An idle child reads on the thread that runs the jobs, because passing a short
job between threads would take longer than the job. For the same reason, the listener is not woken
for each job of a stream. While short jobs keep coming, it checks regularly whether one has been
running for a while, and starts to read only then. After a long job or a pause, it sleeps.
"""

import contextlib
import math
import os
import select
import threading
import time
from collections.abc import Callable
from queue import SimpleQueue
from types import FrameType

import msgspec

from coord.old_names.renamed import add_old_names
from coord.workers.child_protocol import (
    TERM_GRACE_S,
    Failed,
    Frames,
    FromChild,
    Outcome,
    ToChild,
    pack,
    to_child,
)

READ_BYTES = 64 * 1024  # the capacity of a pipe
POLL_S = 0.01
"""Interval of the checks; reading starts after a job has run for one to two intervals."""
IDLE_POLLS = 2  # checks without a job, after which the listener sleeps until the next one
Take = Callable[[list[ToChild] | None], None]


class Channel:
    """The pipes of one child."""

    def __init__(self, asked_fd: int, answers_fd: int) -> None:
        self._asked_fd = asked_fd
        self._answers_fd = answers_fd
        self._frames = Frames()
        self._early: list[ToChild] = []
        self._sending = threading.Lock()
        self._term_s = -math.inf

    def on_term(self, number: int, frame: FrameType | None) -> None:
        """Note a TERM, which may be why the running jobs fail."""
        self._term_s = time.monotonic()

    def _got_term_within(self, seconds: float) -> bool:
        return time.monotonic() - self._term_s <= seconds + TERM_GRACE_S  # for its programs to end

    def redirect(self, asked_fd: int, answers_fd: int) -> None:
        """Use copies of these pipes in place of those that a fork has inherited."""
        os.dup2(asked_fd, self._asked_fd, inheritable=False)
        os.dup2(answers_fd, self._answers_fd, inheritable=False)

    def send(self, message: FromChild) -> None:
        """Send one message; blocks while the pipe is full. Can be called from any thread."""
        if type(message) is Failed and self._got_term_within(message.took_us / 1e6):
            message = msgspec.structs.replace(message, got_term=True)
        data = pack(message)
        with self._sending:
            sent = os.write(self._answers_fd, data)
            while sent < len(data):
                sent += os.write(self._answers_fd, memoryview(data)[sent:])

    def answer(self, outcome: Outcome) -> None:
        """Send the outcome of an attempt; if it cannot be encoded, send a failure that says so."""
        try:
            self.send(outcome)
        except OSError:
            raise  # without the pipe, this process is useless; its end is the outcome
        except Exception as error:  # noqa: BLE001 - every attempt needs an outcome
            cause = f"the outcome of the attempt cannot be sent: {error!r:.1000}"
            self.send(Failed(outcome.run, outcome.took_us, cause))

    def first(self) -> ToChild | None:
        """Wait for the first message; None if the worker has closed the pipe."""
        while not self._early:
            messages = self.read()
            if messages is None:
                return None
            self._early = messages
        return self._early.pop(0)

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when a message arrives."""
        return self._asked_fd

    def listen(self, take: Callable[[list[ToChild] | None], None]) -> None:
        """Pass all further messages to `take` on a separate thread; None at the end."""

        def read_for_ever() -> None:
            messages: list[ToChild] | None = []
            while messages is not None:
                if messages:
                    take(messages)
                messages = self.read()
            take(None)

        threading.Thread(target=read_for_ever, name="channel", daemon=True).start()

    def read(self) -> list[ToChild] | None:
        """Wait for data and return its messages, perhaps none; None if the pipe is closed."""
        if self._early:
            early, self._early = self._early, []
            return early
        data = os.read(self._asked_fd, READ_BYTES)
        if not data:
            return None
        return list(map(to_child.decode, self._frames.feed(data)))


class Listener:
    """Reads the channel between `begin` and `end`, which must be called by one thread."""

    def __init__(
        self, channel: Channel, take: Take, pause: Callable[[float], None] = time.sleep
    ) -> None:
        """Start the thread.

        Args:
            channel: the channel to read.
            take: called on the thread with messages, and with None when the worker has closed the
                pipe.
            pause: waits for so many seconds between two checks.
        """
        self._channel = channel
        self._take = take
        self._pause = pause
        self._wanted = False
        self._ends = 0
        self._is_dozing = False
        # Not an Event, which the exception of a signal handler can leave locked or half set.
        self._alarm: SimpleQueue[None] = SimpleQueue()
        self._reading = threading.Lock()
        self._wake_fd, self._waker_fd = os.pipe()
        os.set_blocking(self._wake_fd, False)
        threading.Thread(target=self._serve, name="channel", daemon=True).start()

    def begin(self) -> None:
        """Start reading soon, unless `end` is called first."""
        self._wanted = True
        if self._is_dozing:
            self._alarm.put(None)

    def end(self) -> None:
        """Stop reading; when this returns, `take` has returned for everything that was read."""
        self._wanted = False
        self._ends += 1
        if not self._reading.acquire(blocking=False):
            os.write(self._waker_fd, b"!")
            self._reading.acquire()
            self._forget_wake()
        self._reading.release()

    def _serve(self) -> None:
        is_open, idle_polls = True, 0
        while is_open:
            if idle_polls == IDLE_POLLS:
                self._doze()
                idle_polls = 0
            ends = self._ends
            self._pause(POLL_S)
            if self._ends != ends:
                idle_polls = 0
            elif not self._wanted:
                idle_polls += 1
            else:
                with self._reading:
                    is_open = self._read()
                idle_polls = IDLE_POLLS  # beside so long a job, being woken costs little

    def _doze(self) -> None:
        self._is_dozing = True
        if not self._wanted:  # a `begin` before the line above did not wake this thread
            self._alarm.get()
        self._is_dozing = False
        while not self._alarm.empty():  # each job until now has rung
            self._alarm.get()

    def _read(self) -> bool:
        """Read until `end` is called; return whether the pipe is still open."""
        ready = select.poll()
        ready.register(self._channel.fileno(), select.POLLIN)
        ready.register(self._wake_fd, select.POLLIN)
        while self._wanted:
            if any(fd == self._wake_fd for fd, _ in ready.poll()):
                self._forget_wake()
                continue
            messages = self._channel.read()
            self._take(messages)
            if messages is None:
                return False
        return True

    def _forget_wake(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self._wake_fd, 1)


add_old_names(__name__)
