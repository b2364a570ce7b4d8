"""Opens the transport that COORD_TRANSPORT chooses: coord's own ZMTP code, or libzmq."""

import os
from typing import Literal

from coord.transport.base import OnRefused, TransportError, ignore_refusal
from coord.transport.settings import LinkSettings
from coord.transport.traffic import OnRoundTrip, ignore_round_trip
lazy from coord.transport import zeromq_node, zmtp
lazy from coord.transport.node_transport import NodeTransport
lazy from coord.transport.zeromq_channel import ZmqDialer
lazy from coord.transport.zmtp_channel import ZmtpDialer, is_possible

# Each function imports what it has chosen, so that no process loads more than it uses.

VARIABLE = "COORD_TRANSPORT"


def chosen_transport() -> Literal["native", "libzmq"]:
    """Return the transport of this process. The default is native wherever that can run.

    Raises:
        TransportError: the environment variable names no transport that this system can run.
    """
    written = os.environ.get(VARIABLE, "")
    name = written.strip().lower()
    if name not in ("", "native", "libzmq"):
        raise TransportError(f"invalid {VARIABLE} {written!r}; allowed: native or libzmq")
    if name == "native" and not is_possible():
        raise TransportError(
            f"{VARIABLE}=native needs epoll or kqueue, which this system lacks; use libzmq"
        )
    return "native" if name != "libzmq" and is_possible() else "libzmq"


def open_dialer(settings: LinkSettings) -> ZmtpDialer | ZmqDialer:
    """Return the transport of a client.

    Raises:
        TransportError: see `chosen_transport`.
    """
    if chosen_transport() == "libzmq":
        return ZmqDialer(settings)
    return ZmtpDialer(settings)


def open_node_transport(
    listen_peer: str,
    listen_client: str,
    *,
    peer_settings: LinkSettings | None = None,
    client_settings: LinkSettings | None = None,
    on_refused: OnRefused = ignore_refusal,
    on_round_trip: OnRoundTrip = ignore_round_trip,
) -> NodeTransport:
    """Listen for peers and for clients; see `coord.transport.zmtp.open_node_transport`.

    Raises:
        TransportError: also if the chosen transport is invalid or cannot provide the settings.
    """
    is_libzmq = chosen_transport() == "libzmq"
    open_chosen = zeromq_node.open_node_transport if is_libzmq else zmtp.open_node_transport
    return open_chosen(
        listen_peer,
        listen_client,
        peer_settings=peer_settings,
        client_settings=client_settings,
        on_refused=on_refused,
        on_round_trip=on_round_trip,
    )
