"""Opens the console's socket. This needs none of the console's libraries."""

import socket
from ipaddress import ip_address

from coord.errors import Misuse, NotDone


def listen(address: str, *, allow_remote: bool) -> socket.socket:
    """Return a socket that listens on HOST:PORT; the host `*` is all addresses, IPv4 and IPv6.

    Raises:
        Misuse: the address is invalid, or other machines can reach it and `allow_remote` is False.
        NotDone: the address is in use, or does not belong to this machine.
    """
    host, colon, port = address.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not colon or not host or "/" in host or not port.isdecimal() or int(port) > 65_535:
        raise Misuse(f"--listen {address!r:.200} is not HOST:PORT, such as 127.0.0.1:7480")
    if not allow_remote and not is_loopback(host):
        raise Misuse(
            f"--listen {address:.200}: other machines can reach this address, and in a cluster "
            "without users anyone who connects can change anything. Use a proxy with a login in "
            "front of 127.0.0.1, or add --allow-remote"
        )
    try:
        is_dual = host == "*" and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if is_dual or ":" in host else socket.AF_INET
        bind_host = "" if host == "*" else host
        return socket.create_server((bind_host, int(port)), family=family, dualstack_ipv6=is_dual)
    except OSError as error:
        raise NotDone(f"cannot listen on {address:.200}: {error.strerror}") from None


def url_of(listening: socket.socket, scheme: str = "http") -> str:
    """Return the URL of a listening socket, without a path."""
    host, port = listening.getsockname()[:2]
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def is_loopback(host: str) -> bool:
    """Return whether only this machine can reach a host."""
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False
