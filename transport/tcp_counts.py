"""Reads what Linux counts for a TCP connection: packets, and bytes in both directions."""

import socket
import struct
import sys
from typing import NamedTuple, Protocol

_TCP_INFO = 11
_COUNTS = sys.platform == "linux"  # on other systems, the option means something else
# Of struct tcp_info in linux/tcp.h: tcpi_rtt, tcpi_total_retrans, tcpi_data_segs_out.
_RTT = struct.Struct("68xI")
_AGAIN = struct.Struct("100xI")
_SENT = struct.Struct("156xI")
# tcpi_bytes_acked, tcpi_bytes_received, tcpi_notsent_bytes
_BYTES = struct.Struct("120xQQ8xI")


class HasOptions(Protocol):
    """A socket, or a stream over one."""

    def getsockopt(self, level: int, option: int, size_bytes: int, /) -> bytes:
        """Return an option of the socket."""
        ...


class TcpCounts(NamedTuple):
    """Packets with data of one or more connections, and their round-trip time."""

    sent: int = 0
    """Packets sent, including repetitions."""
    again: int = 0
    """Packets sent again, because they or their acknowledgement were lost or very late."""
    round_trip_ms: float = 0.0
    """As the system estimates it; 0: unknown."""


class TcpBytes(NamedTuple):
    """The bytes of one connection."""

    acknowledged: int
    """Sent, and received by the other side's system."""
    received: int
    waiting: int
    """Not yet sent, because the link or the other side is slow."""


def tcp_counts(stream: HasOptions) -> TcpCounts:
    """Return the counts of a connection; zeros if it is not TCP or the system does not count."""
    info = _tcp_info(stream)
    if info is None:
        return TcpCounts()
    (rtt_us,) = _RTT.unpack_from(info)
    (again,) = _AGAIN.unpack_from(info)
    (sent,) = _SENT.unpack_from(info)
    return TcpCounts(sent, again, rtt_us / 1000)


def tcp_bytes(stream: HasOptions) -> TcpBytes | None:
    """Return the bytes of a connection; None if the system has counted none as received."""
    info = _tcp_info(stream)
    if info is None:
        return None
    counted = TcpBytes(*_BYTES.unpack_from(info))
    return counted if counted.received else None


def _tcp_info(stream: HasOptions) -> bytes | None:
    if not _COUNTS:
        return None
    try:
        info = stream.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _SENT.size)
    except OSError:
        return None
    return info if len(info) >= _SENT.size else None
