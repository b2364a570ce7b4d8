"""Checks whether an address is free before a node is started on it."""

import socket


def is_free(host: str, port: int) -> bool:
    """Return whether a node could listen on an address now."""
    with socket.socket() as probe:
        # As in ZeroMQ, a port counts as free if its old connections are only closing.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True
