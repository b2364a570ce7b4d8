"""Creates sockets from addresses: tcp://HOST:PORT, tls://HOST:PORT and ipc://PATH.

Every socket is non-blocking and has its limits and timeouts set.
"""

import contextlib
import errno
import os
import socket as network
import stat
import struct
import sys
from dataclasses import dataclass
from typing import Any

from coord.transport.base import TransportError
from coord.transport.unpatched import unpatched

_PORT_MAX = 65535
_LISTEN_BACKLOG = 1024  # a thousand clients may reconnect at the same time
_KEEPALIVE_S = 5
_KEEPALIVE_COUNT = 3
_EXPECTED = "not an address; expected tcp://HOST:PORT, tls://HOST:PORT or ipc://PATH"
_RESET = struct.pack("ii", 1, 0)  # SO_LINGER with a timeout of 0
_NOT_HERE = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)  # this system has IPv6 switched off
SOCKET_PATH_BYTES_MAX = 107 if sys.platform == "linux" else 103
_HAS_ABSTRACT_NAMES = sys.platform == "linux"
_LOCAL = getattr(network, "AF_UNIX", None)


@dataclass(frozen=True, slots=True)
class Address:
    """A parsed address: a host and port, or a local path."""

    text: str
    """As it was written."""
    host: str = ""
    """Empty for a local path; "*" for every interface."""
    port: int = 0
    path: str = ""
    is_tls: bool = False
    """Whether it uses TLS."""

    @property
    def is_local(self) -> bool:
        """Whether it is a path on this machine."""
        return not self.host


def parse(text: str) -> Address:
    """Return the address that `text` names.

    Raises:
        TransportError: it names none; the text says what is wrong.
    """
    if text.startswith("ipc://") and len(text) > len("ipc://"):
        return Address(text, path=text.removeprefix("ipc://"))
    scheme, _, place = text.partition("://")
    host, colon, port = place.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    is_number = port.isascii() and port.isdigit()
    is_whole = host and colon and (is_number or port == "*")
    if scheme not in ("tcp", "tls") or not is_whole:
        raise TransportError(f"cannot use {text!r}: {_EXPECTED}")
    port = port.lstrip("0") or "0" if is_number else port
    if is_number and (len(port) > len(str(_PORT_MAX)) or int(port) > _PORT_MAX):
        raise TransportError(f"cannot use {text!r}: the port must be at most {_PORT_MAX}")
    return Address(text, host, int(port) if is_number else 0, is_tls=scheme == "tls")


def secured(text: str) -> str:
    """Return an address with tls:// for tcp://; others as they are."""
    return f"tls://{text.removeprefix('tcp://')}" if text.startswith("tcp://") else text


def listening_host(host: str) -> str:
    """Return the host to bind. `*` becomes `::` where one socket can accept IPv4 and IPv6."""
    if host != "*":
        return host
    return "::" if network.has_dualstack_ipv6() else "0.0.0.0"


def listen(address: Address) -> network.socket:
    """Return a socket that listens on `address`.

    Raises:
        TransportError: it is in use or not allowed; no socket is left open.
    """
    try:
        if address.is_local:
            return _listen_locally(address)
        host = None if address.host == "*" else address.host
        address_infos = network.getaddrinfo(
            host, address.port, type=network.SOCK_STREAM, flags=network.AI_PASSIVE
        )
        # For all interfaces, an IPv6 socket accepts both kinds. For a host name it does not, and
        # ZeroMQ libraries prefer IPv4, so that comes first.
        address_infos.sort(
            key=lambda address_info: (address_info[0] == network.AF_INET6) != (host is None)
        )
        for family, _, _, _, target in address_infos[:-1]:
            try:
                return _listen_at(family, target)
            except OSError as error:
                if error.errno not in _NOT_HERE:
                    raise
        family, _, _, _, target = address_infos[-1]
        return _listen_at(family, target)
    except (OSError, ValueError) as error:
        raise TransportError(f"cannot listen on {address.text!r}: {reason_of(error)}") from error


def bound_address(listening: network.socket, address: Address) -> str:
    """Return the actual address, with the assigned port if port 0 was requested."""
    if address.is_local:
        return address.text
    port = listening.getsockname()[1]
    host = "0.0.0.0" if address.host == "*" else address.host
    scheme = "tls" if address.is_tls else "tcp"
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def inode_of(address: Address) -> int:
    """Return the inode of a local address's socket file; 0 if there is none."""
    if address.is_local and not address.path.startswith("@"):
        with contextlib.suppress(OSError):
            return os.stat(address.path).st_ino
    return 0


def close_listener(listening: network.socket, address: Address, inode: int = 0) -> None:
    """Stop listening, and delete the socket file unless its inode is no longer `inode`."""
    if (current_inode := inode_of(address)) and inode in (0, current_inode):
        # Delete it first: after the close, another process may bind the same path.
        with contextlib.suppress(OSError):
            os.unlink(address.path)
    listening.close()


def begin_to_connect(family: int, target: Any) -> network.socket:
    """Return a socket that is connecting to `target`; it becomes writable when connected or failed.

    Raises:
        OSError: it failed at once; nothing is left open.
    """
    sock: network.socket = unpatched(network, "socket")(family, network.SOCK_STREAM)
    try:
        prepare(sock)
        failure = sock.connect_ex(target)
        if failure not in (0, errno.EINPROGRESS):
            raise OSError(failure, os.strerror(failure))
        if _is_own(sock, target):
            # Close with a reset: after a normal close, nobody could listen on this port for a
            # minute.
            sock.setsockopt(network.SOL_SOCKET, network.SO_LINGER, _RESET)
            raise OSError(
                errno.ECONNREFUSED, "nothing is listening there (the socket connected to itself)"
            )
    except BaseException:
        sock.close()
        raise
    return sock


def _is_own(sock: network.socket, target: Any) -> bool:
    """Whether a connection is connected to itself.

    This happens if nobody listens on a port in the range for outgoing connections: eventually, the
    system assigns the target port to the connecting socket itself.
    """
    if sock.family == _LOCAL:
        return False
    host, port = sock.getsockname()[:2]
    return bool(port == target[1] and target[0] in (host, "0.0.0.0", "::"))


def local_target(address: Address) -> str:
    """Return the socket address of a local path; a leading @ means an abstract name on Linux."""
    return "\0" + address.path[1:] if address.path.startswith("@") else address.path


def prepare(connection: network.socket) -> None:
    """Set the options of every connection: non-blocking, with keep-alive."""
    connection.setblocking(False)
    if connection.family == _LOCAL:
        return
    set_option = connection.setsockopt
    set_option(network.IPPROTO_TCP, network.TCP_NODELAY, 1)
    set_option(network.SOL_SOCKET, network.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_KEEPIDLE", _KEEPALIVE_S),
        ("TCP_KEEPALIVE", _KEEPALIVE_S),  # its name on macOS
        ("TCP_KEEPINTVL", _KEEPALIVE_S),
        ("TCP_KEEPCNT", _KEEPALIVE_COUNT),
        ("TCP_USER_TIMEOUT", _KEEPALIVE_S * _KEEPALIVE_COUNT * 1000),
    ):
        if hasattr(network, name):
            set_option(network.IPPROTO_TCP, getattr(network, name), value)


def reason_of(error: Exception) -> str:
    """Return a message for an address error."""
    number = getattr(error, "errno", None)
    if isinstance(error, network.gaierror):
        return "no such host or interface on this machine"
    if number == errno.EADDRINUSE:
        return "already in use; is another node running there?"
    if number == errno.EADDRNOTAVAIL:
        return "no such host or interface on this machine"
    if number in (errno.ENOENT, errno.ENOTDIR):
        return "its folder does not exist"
    if number == errno.ENAMETOOLONG or "too long" in str(error):
        return f"the path is too long for a local socket ({SOCKET_PATH_BYTES_MAX} bytes at most)"
    return os.strerror(number) if number else str(error)


def _listen_locally(address: Address) -> network.socket:
    if _LOCAL is None:
        raise TransportError(
            f"cannot listen on {address.text!r}: this platform has no local sockets"
        )
    if address.path.startswith("@") and not _HAS_ABSTRACT_NAMES:
        raise TransportError(
            f"cannot listen on {address.text!r}: only Linux supports socket names that start with @"
        )
    target = local_target(address)
    sock = network.socket(_LOCAL, network.SOCK_STREAM)
    try:
        if not address.path.startswith("@"):
            _clear_path(sock, address)
        return _listening(sock, target)
    except BaseException:
        sock.close()
        raise


def _clear_path(probe_kind: network.socket, address: Address) -> None:
    """Remove the socket file of a killed node, unless another process listens on it.

    Raises:
        OSError: EADDRINUSE: a process listens on it, or it is not a socket.
    """
    try:
        is_socket = stat.S_ISSOCK(os.stat(address.path).st_mode)
    except FileNotFoundError:
        return
    if not is_socket:
        raise OSError(errno.EADDRINUSE, "the file exists and is not a socket")
    with network.socket(probe_kind.family, network.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(address.path)
        except ConnectionRefusedError:
            os.unlink(address.path)
            return
        except BlockingIOError, TimeoutError:
            pass  # a process listens, but its queue is full
    raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def _listen_at(family: int, target: Any) -> network.socket:
    sock = network.socket(family, network.SOCK_STREAM)
    try:
        sock.setsockopt(network.SOL_SOCKET, network.SO_REUSEADDR, 1)
        if family == network.AF_INET6:
            sock.setsockopt(network.IPPROTO_IPV6, network.IPV6_V6ONLY, 0)
        return _listening(sock, target)
    except BaseException:
        sock.close()
        raise


def _listening(sock: network.socket, target: Any) -> network.socket:
    sock.bind(target)
    sock.listen(_LISTEN_BACKLOG)
    sock.setblocking(False)
    return sock
