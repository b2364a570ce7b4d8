"""Hosts on one machine, each in a network namespace, and a router between them that drops packets.

The router is a thread that forwards between TUN devices, so the kernel needs neither netem nor a
firewall. The calling process must have network and mount namespaces of its own (`unshare`).
"""

import fcntl
import os
import selectors
import struct
import subprocess
import threading
from collections.abc import Callable

import attrs

OWN = 100  # the number of the host on which the calling process is

_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
_IPV4_TCP = struct.Struct(">B8xB5xB3xBHH")  # version, protocol, last byte of each address, ports
_PLAIN_IPV4, _TCP = 0x45, 6


@attrs.frozen
class Packet:
    """What a rule may know of a TCP packet; hosts are numbers."""

    source: int
    target: int
    source_port: int
    target_port: int
    size_bytes: int


def address(host: int) -> str:
    """Return the IP address of a host."""
    return f"10.0.0.{host}"


def on(host: int, *command: str) -> list[str]:
    """Return a command that becomes this one on a host, with the same process id."""
    return list(command) if host == OWN else ["ip", "netns", "exec", f"host{host}", *command]


class Hosts:
    """The hosts 1 to `count`, and OWN. They last until the process ends."""

    def __init__(self, count: int) -> None:
        self.drops: Callable[[Packet], bool] = lambda _packet: False
        """Decides which packets are lost; those from and to OWN never are."""
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)  # for `ip netns`
        self._devices = {host: _device(host) for host in (*range(1, count + 1), OWN)}
        threading.Thread(target=self._route, daemon=True).start()

    def _route(self) -> None:
        selector = selectors.DefaultSelector()
        for device in self._devices.values():
            selector.register(device, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                data = os.read(key.fd, 65_536)
                version, protocol, source, target, *ports = _IPV4_TCP.unpack_from(data)
                if (version, protocol) != (_PLAIN_IPV4, _TCP) or target not in self._devices:
                    continue
                packet = Packet(source, target, ports[0], ports[1], len(data))
                if OWN in (source, target) or not self.drops(packet):
                    os.write(self._devices[target], data)


def _device(host: int) -> int:
    """Create a host, and return the descriptor through which its packets pass."""
    name = f"tun{host}"
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    if host != OWN:
        _ip(OWN, f"netns add host{host}", f"link set {name} netns host{host}")
    _ip(host, "link set lo up", f"addr add {address(host)}/24 dev {name}", f"link set {name} up")
    return device


def _ip(host: int, *commands: str) -> None:
    subprocess.run(on(host, "ip", "-batch", "-"), input="\n".join(commands).encode(), check=True)
