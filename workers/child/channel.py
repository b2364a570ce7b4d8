"""The pipes between a child and its worker, and a thread that reads them while a job runs.

A running job must learn that it is cancelled, and waiting jobs can be taken back, so another thread
has to read meanwhile. An idle child reads on the thread that runs the jobs, because passing a short
job between threads would take longer than the job. For the same reason, the listener sleeps until
a message arrives during a job, and reads it only if the main thread is still busy a moment later.
"""

import os
import select
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from coord.client.concurrency.greenlets import compute_aside
from coord.workers.child.programs import last_term
from coord.workers.child_protocol import (
    Failed,
    Frames,
    FromChild,
    Lingering,
    Outcome,
    Spoiled,
    StoreDeclarations,
    ToChild,
    pack,
    to_child,
)
from coord.workers.functions.hooks import replacement_is_requested

READ_BYTES = 64 * 1024  # the capacity of a pipe
POLL_S = 0.01
"""How long the listener leaves the first message during a job to the main thread."""
Take = Callable[[list[ToChild] | None], None]
READER_FAILED = 4
"""Exit code if the thread that reads the channel has failed."""
_exit_process = os._exit  # the shared child later wraps it, to blame the calling job


@contextmanager
def _exit_on_error() -> Iterator[None]:
    """End the process if the reader fails, because its jobs would otherwise stay running."""
    try:
        yield
    except Exception:  # noqa: BLE001 - the worker reports it with the child's output
        try:
            message = f"this child cannot read the worker's messages:\n{traceback.format_exc()}"
            os.write(2, message.encode(errors="replace"))
        finally:
            _exit_process(READER_FAILED)


class Channel:
    """The pipes of one child."""

    def __init__(self, asked_fd: int, answers_fd: int) -> None:
        self.on_store_request: Callable[[StoreDeclarations], None] = lambda _: None
        """Gets that message instead of the reader, because it may also precede `Configure`."""
        self.has_requested_replacement = False
        """Whether the worker was told of `replace_process`, so that no further job may start."""
        self._requests_fd = asked_fd
        self._answers_fd = answers_fd
        self._frames = Frames()
        self._buffered_messages: list[ToChild] = []
        self._send_lock = threading.Lock()

    def redirect(self, requests_fd: int, answers_fd: int) -> None:
        """Use copies of these pipes in place of those that a fork has inherited."""
        os.dup2(requests_fd, self._requests_fd, inheritable=False)
        os.dup2(answers_fd, self._answers_fd, inheritable=False)

    def send(self, message: FromChild) -> None:
        """Send one message; blocks while the pipe is full. Can be called from any thread."""
        if type(message) is Failed:
            message = _mark_if_terminated(message)
        elif type(message) is Lingering and type(message.outcome) is Failed:
            message = msgspec.structs.replace(message, outcome=_mark_if_terminated(message.outcome))
        data = pack(message)
        if replacement_is_requested.is_set() and isinstance(message, Outcome):
            self.has_requested_replacement = True
            data = pack(Spoiled(is_requested=True)) + data
        with self._send_lock:
            sent_bytes = os.write(self._answers_fd, data)
            while sent_bytes < len(data):
                sent_bytes += os.write(self._answers_fd, memoryview(data)[sent_bytes:])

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
        while not self._buffered_messages:
            messages = self.read()
            if messages is None:
                return None
            self._buffered_messages = messages
        return self._buffered_messages.pop(0)

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when a message arrives."""
        return self._requests_fd

    def listen(self, take: Callable[[list[ToChild] | None], None]) -> None:
        """Pass all further messages to `take` on a separate thread; None at the end."""

        @_exit_on_error()
        def read_until_closed() -> None:
            messages: list[ToChild] | None = []
            while messages is not None:
                if messages:
                    take(messages)
                messages = self.read()
            take(None)

        compute_aside(read_until_closed, "channel")  # in a greenlet, the read would block all jobs

    def read(self) -> list[ToChild] | None:
        """Wait for data and return its messages, perhaps none; None if the pipe is closed."""
        if self._buffered_messages:
            buffered_messages = self._buffered_messages
            self._buffered_messages = []
            return buffered_messages
        data = os.read(self._requests_fd, READ_BYTES)
        if not data:
            return None
        messages: list[ToChild] = []
        for message in map(to_child.decode, self._frames.feed(data)):
            if type(message) is StoreDeclarations:
                self.on_store_request(message)
            else:
                messages.append(message)
        return messages


def _mark_if_terminated(failed: Failed) -> Failed:
    """Return `failed` with `got_term` set if SIGTERM arrived during the attempt."""
    if last_term.came_within(failed.took_us / 1e6):
        return msgspec.structs.replace(failed, got_term=True)
    return failed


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
            pause: waits for so many seconds.
        """
        self._channel = channel
        self._take = take
        self._pause = pause
        self._is_active = False
        self._end_count = 0
        self._read_lock = threading.Lock()
        self._arrivals = _Arrivals(channel.fileno())
        threading.Thread(target=self._serve, name="channel", daemon=True).start()

    def begin(self) -> None:
        """Start reading messages. Those that arrive just before `end` are left unread."""
        self._is_active = True
        self._arrivals.unmute()

    def end(self) -> None:
        """Stop reading; when this returns, `take` has returned for everything that was read."""
        self._is_active = False
        self._end_count += 1
        self._arrivals.mute()
        with self._read_lock:
            pass

    @_exit_on_error()
    def _serve(self) -> None:
        """Read messages while the main thread is busy, until the pipe is closed."""
        # The number of `end` calls before the last pause. While it is unchanged, the same work is
        # still running, so no further pause is needed.
        seen_end_count = -1
        while True:
            self._arrivals.wait()
            if seen_end_count != self._end_count or not self._is_active:
                seen_end_count = self._end_count
                self._pause(POLL_S)
            with self._read_lock:
                # The main thread may have read the message during the pause. A blocking read here
                # would hold the lock, and `end` would hang until the next message.
                if (
                    self._is_active
                    and seen_end_count == self._end_count
                    and self._arrivals.has_any()
                ):
                    messages = self._channel.read()
                    self._take(messages)
                    if messages is None:
                        return


class _Arrivals:
    """Lets one thread wait until a pipe is readable.

    With epoll, another thread can mute the pipe without waking that one. Elsewhere, and for the end
    of the pipe, muting has no effect.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._can_mute = hasattr(select, "epoll")  # gevent takes it away
        self._poller: Any = getattr(select, "epoll", select.poll)()
        self._poller.register(fd, select.POLLIN)
        self.mute()

    def mute(self) -> None:
        if self._can_mute:
            self._poller.modify(self._fd, 0)

    def unmute(self) -> None:
        if self._can_mute:
            self._poller.modify(self._fd, select.POLLIN)

    def wait(self) -> None:
        self._poller.poll()

    def has_any(self) -> bool:
        """Return whether the pipe is readable now, without blocking."""
        return bool(self._poller.poll(0))
