"""Creates libzmq's sockets with all limits set, because most of its defaults are unlimited."""

import math
import socket as network
from collections.abc import Iterator
from contextlib import contextmanager

import zmq

from coord.transport.base import TransportError
from coord.transport.framing import HEADER_BYTES
from coord.transport.settings import LinkSettings
from coord.transport.unpatched import unpatched

type Socket = zmq.Socket[bytes]
type Context = zmq.Context[Socket]

NOBLOCK = int(zmq.NOBLOCK)
RCVMORE = int(zmq.RCVMORE)
EVENTS = int(zmq.EVENTS)
POLLIN = int(zmq.POLLIN)
POLLOUT = int(zmq.POLLOUT)
NEVER_MS = 24 * 3600 * 1000
NO_TLS = "libzmq has no TLS; use the native transport (COORD_TRANSPORT=native, on Linux or macOS)"

_TTL_UNIT_MS = 100  # ZMTP's unit for the time to live of a heartbeat
_TTL_MS_MAX = 65_500  # a libzmq receiver keeps it in 16 bits
_KEEPALIVE_S = 5
_KEEPALIVE_COUNT = 3


def new_context() -> Context:
    """Return a context with one I/O thread.

    Raises:
        TransportError: the system has no more descriptors.
    """
    try:
        return zmq.Context(io_threads=1)
    except zmq.ZMQError as error:
        raise TransportError(f"cannot start libzmq: {error}") from error


def new_socket(context: Context, kind: int, settings: LinkSettings, unread_messages: int) -> Socket:
    """Return a socket that holds `unread_messages` per connection; 0 is no limit."""
    made = context.socket(kind)
    made.setsockopt(zmq.LINGER, 0)
    made.setsockopt(zmq.SNDHWM, settings.queue_messages)
    made.setsockopt(zmq.RCVHWM, unread_messages)
    made.setsockopt(zmq.MAXMSGSIZE, cut_bytes(settings))
    made.setsockopt(zmq.HANDSHAKE_IVL, settings.handshake_ms)
    made.setsockopt(zmq.TCP_KEEPALIVE, 1)
    made.setsockopt(zmq.TCP_KEEPALIVE_IDLE, _KEEPALIVE_S)
    made.setsockopt(zmq.TCP_KEEPALIVE_INTVL, _KEEPALIVE_S)
    made.setsockopt(zmq.TCP_KEEPALIVE_CNT, _KEEPALIVE_COUNT)
    made.setsockopt(zmq.TCP_MAXRT, _KEEPALIVE_S * _KEEPALIVE_COUNT * 1000)
    return made


def set_heartbeats(beating: Socket, interval_ms: int, timeout_ms: int) -> None:
    """Send heartbeats, and disconnect unless a complete frame follows one within the timeout.

    Only for a socket whose receive queue cannot fill up. Otherwise, libzmq 4.3 aborts the process
    when the connection breaks (zeromq/libzmq issues 3596, 3937, 4767).
    """
    beating.setsockopt(zmq.HEARTBEAT_IVL, interval_ms)
    beating.setsockopt(zmq.HEARTBEAT_TIMEOUT, timeout_ms)
    # The other side times out a little later than this one.
    ttl_ms = math.ceil((timeout_ms + interval_ms) / _TTL_UNIT_MS) * _TTL_UNIT_MS
    beating.setsockopt(zmq.HEARTBEAT_TTL, ttl_ms if ttl_ms <= _TTL_MS_MAX else 0)


def cut_bytes(settings: LinkSettings) -> int:
    """Return the size above which a message ends its connection."""
    return 2 * (settings.receive_bytes_max + HEADER_BYTES)


def is_ready(asked: Socket, event: int) -> bool:
    """Whether the socket is ready for `event` (POLLIN or POLLOUT); also updates ZeroMQ's state."""
    return bool(int(asked.getsockopt(EVENTS)) & event)


def skip_parts(source: Socket) -> int:
    """Drop the remaining parts of a message, and return their number."""
    parts = 0
    while source.getsockopt(RCVMORE):
        source.recv(NOBLOCK)
        parts += 1
    return parts


@contextmanager
def borrowed(descriptor: int) -> Iterator[network.socket]:
    """Look at a connection that libzmq owns, and may close at any moment.

    Raises:
        OSError: it is closed.
    """
    stream = unpatched(network, "socket")(fileno=descriptor)
    try:
        yield stream
    finally:
        stream.detach()
