"""Finds out at the start of a node whether others may be able to access it."""

import ipaddress
from collections.abc import Iterator

from coord.config import NodeConfig


def exposure(config: NodeConfig) -> Iterator[str]:
    """Yield a warning for each kind of open access, with the options that prevent it."""
    yield from _unencrypted_warning(config)


def without_users(config: NodeConfig) -> str:
    """Say which ports are open if no login is required, and the remedies; empty if none is."""
    gateway = config.listen_etcd.strip().rpartition("://")[2]  # it may be given as a URL
    ports = {
        "--listen-client": (config.listen_client, config.client_tls),
        "--listen-peer": (config.listen_peer, config.peer_tls),
        "--listen-etcd": (gateway and f"tcp://{gateway}", config.client_tls),
    }
    open_ports = " or ".join(
        f"{option} {address}"
        for option, (address, tls) in ports.items()
        if address and not tls.requires_certificates and _is_beyond_this_machine(address)
    )
    if not open_ports:
        return ""
    danger = f"anyone who can reach {open_ports} can read, write and delete everything"
    login = "create users with `coord user add`, and run `coord auth enable`"
    if config.allow_open:
        return f"{danger}; to prevent that, {login}"
    return (
        f"this cluster requires no login, so {danger}. On a trusted network, start with "
        f"--allow-open, or COORD_SERVE_ALLOW_OPEN=1. To require login, start that way once, {login}"
    )


def with_users(config: NodeConfig) -> str:
    """Return a warning if the peer port is a way around log-ins; empty if it is not."""
    if config.peer_tls.requires_certificates or not _is_beyond_this_machine(config.listen_peer):
        return ""
    return (
        f"authentication does not protect --listen-peer {config.listen_peer}: anyone who can "
        "reach it can impersonate a member. Require certificates there with "
        "--peer-trusted-ca-file, or use a firewall"
    )


def _unencrypted_warning(config: NodeConfig) -> Iterator[str]:
    """Return a warning for ports that other machines can reach without TLS."""
    ports = {
        "--listen-client": (config.listen_client, config.client_tls, ""),
        "--listen-peer": (config.listen_peer, config.peer_tls, "peer-"),
    }
    option_prefixes = {
        f"{option} {address}": prefix
        for option, (address, tls, prefix) in ports.items()
        if not tls.is_on and _is_beyond_this_machine(address)
    }
    if option_prefixes:
        prefix = min(option_prefixes.values())  # members also use the files for clients
        yield (
            f"open to the network without TLS: {' and '.join(option_prefixes)}; anybody on the "
            f"network can read and change the traffic. Set --{prefix}cert-file, "
            f"--{prefix}key-file and --{prefix}trusted-ca-file"
        )


def _is_beyond_this_machine(address: str) -> bool:
    scheme, _, place = address.partition("://")
    if scheme == "ipc":
        return False
    host = place.rpartition(":")[0].strip("[]")
    try:
        return not ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host != "localhost"
