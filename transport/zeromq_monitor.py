"""Reads libzmq's events about the connections of a socket."""

import struct

import zmq

from coord.transport.zeromq_socket import NOBLOCK, POLLIN, Socket, is_ready

_HEAD = struct.Struct("=HI")  # event, value
_QUEUE_EVENTS = 10_000  # read in every loop iteration; limit for events in between


class Monitor:
    """The monitor socket of a socket. It must be read: when it is full, libzmq's thread waits."""

    def __init__(self, watched: Socket, events: int) -> None:
        address = f"inproc://monitor-{id(self)}-{watched.underlying}"
        self._watched = watched
        self._socket = watched.context.socket(zmq.PAIR)
        try:
            self._socket.setsockopt(zmq.LINGER, 0)
            self._socket.setsockopt(zmq.RCVHWM, _QUEUE_EVENTS)
            watched.monitor(address, events)
            self._socket.connect(address)
        except zmq.ZMQError:
            self._socket.close()
            raise
        self.fileno: int = self._socket.fileno()

    @property
    def has_events(self) -> bool:
        """Whether `take` has something to read."""
        return is_ready(self._socket, POLLIN)

    def take(self) -> list[tuple[int, int]]:
        """Return the (event, value) pairs that were reported before this call; never blocks."""
        events: list[tuple[int, int]] = []
        # Checking first takes a tenth of the time of an exception, and usually there is nothing.
        while len(events) < 2 * _QUEUE_EVENTS and is_ready(self._socket, POLLIN):
            head = self._socket.recv(NOBLOCK)
            self._socket.recv(NOBLOCK)  # the local address: known
            events.append(_HEAD.unpack(head))
        return events

    def close(self) -> None:
        """Stop the events. To be called before the watched socket closes."""
        self.take()  # libzmq's thread holds a lock while it waits for room
        self._watched.disable_monitor()
        self._socket.close()
