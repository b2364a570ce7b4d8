"""Reads ZeroMQ's monitor events to know whether a client is connected.

ZeroMQ reports each step of a connection on a monitor socket. It must be read, because otherwise
ZeroMQ's I/O thread blocks when it is full.
"""

import struct

import zmq

from coord.transport.base import LinkEvent
from coord.transport.zeromq_socket import NOBLOCK, POLLIN, is_ready

_HEAD = struct.Struct("=HI")  # event, value
_REPORTS_PER_TAKE = 1000
_QUEUE_EVENTS = 10_000  # read in every loop iteration; limit for events in between


class Monitor:
    """The monitor socket of a socket."""

    def __init__(self, watched: zmq.Socket[bytes], events: int) -> None:
        context = watched.context
        address = f"inproc://monitor-{id(self)}-{watched.underlying}"
        watched.monitor(address, events)
        self._watched = watched
        self.socket: zmq.Socket[bytes] = context.socket(zmq.PAIR)
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.setsockopt(zmq.RCVHWM, _QUEUE_EVENTS)
        self.socket.connect(address)

    def take(self) -> list[tuple[int, int]]:
        """Return (event, value) pairs that have been reported; never blocks.

        The number per call is limited, so that many events do not block the loop.
        """
        reports: list[tuple[int, int]] = []
        # Checking first takes a tenth of the time of an exception, and usually there is nothing.
        while len(reports) < _REPORTS_PER_TAKE and is_ready(self.socket, POLLIN):
            head = self.socket.recv(NOBLOCK)
            self.socket.recv(NOBLOCK)  # the local address: known
            reports.append(_HEAD.unpack(head))
        return reports

    def close(self) -> None:
        """Stop the reports. To be called before the watched socket closes."""
        self._watched.disable_monitor()
        self.socket.close()


class LinkMonitor:
    """Tracks whether a client's socket is connected."""

    def __init__(self, watched: zmq.Socket[bytes]) -> None:
        events = zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED
        self._monitor = Monitor(watched, events)
        self._is_up = False
        self.fileno: int = self._monitor.socket.fileno()

    @property
    def has_reports(self) -> bool:
        """Whether `take` has something to read."""
        return is_ready(self._monitor.socket, POLLIN)

    def take(self) -> list[LinkEvent]:
        """Return what changed since the last call, in order."""
        changes = []
        for event, _ in self._monitor.take():
            is_up = event == zmq.EVENT_HANDSHAKE_SUCCEEDED
            if is_up != self._is_up:
                self._is_up = is_up
                changes.append(LinkEvent.UP if is_up else LinkEvent.DOWN)
        return changes

    def close(self) -> None:
        """Stop; to be called before the socket closes."""
        self._monitor.close()
