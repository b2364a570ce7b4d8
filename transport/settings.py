"""The settings of the transport: sizes, times and TLS files.

Queue limits are numbers of messages, per connection and direction.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    """The TLS files of one side: paths of PEM files, which are read again when they change.

    Only tls://HOST:PORT uses TLS; tcp:// and ipc:// never do.
    """

    cert_file: str = ""
    """The certificate, followed by intermediate certificates."""
    key_file: str = ""
    """Its private key."""
    ca_file: str = ""
    """Certificate authorities for the other side's certificate; a path, or the PEM text itself.

    Empty: a client uses those of the system, and a listener does not require certificates.
    """
    verifies: bool = True
    """Whether a client verifies the host name of the server."""
    admits_plain: bool = False
    """Whether a listener also accepts connections without TLS, while a cluster is switched over.

    Otherwise, members use TLS between each other even for tcp:// addresses.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkSettings:
    """Limits and times of one kind of connection.

    Every time is a positive count of milliseconds, every size at least 1.
    """

    queue_messages: int = 4096
    """Maximum queue length per connection and direction."""

    unread_messages: int = 0
    """Maximum number of received messages waiting in a client's channel; 0 for no limit, if the
    protocol above limits them. With a limit, the channel sends no heartbeats (see zeromq_outgoing).
    """

    receive_bytes_max: int = 16 * 1024 * 1024
    """Largest accepted payload.

    Up to twice this size, a message is read and refused with a reason; larger ones end the
    connection.
    """

    send_bytes_max: int = 16 * 1024 * 1024
    """Largest payload to send, which is what the other side accepts."""

    heartbeat_ms: int = 500
    """Interval of the transport's heartbeats on an idle connection."""

    heartbeat_timeout_ms: int = 2000
    """Silence after which a connection counts as broken."""

    handshake_ms: int = 2500
    """Time for a new connection to complete the protocol handshake; four times as long with a TLS
    handshake in progress.
    """

    reconnect_ms: int = 50
    """First pause before connecting again; doubles up to `reconnect_ms_max`."""

    reconnect_ms_max: int = 500

    tls: TlsFiles | None = None
    """TLS files for tls:// addresses; None: these addresses are not supported."""

    def __post_init__(self) -> None:
        """Refuse values that make no sense together."""
        for name in self.__slots__:
            if name == "tls":
                continue
            least = 0 if name == "unread_messages" else 1
            if getattr(self, name) < least:
                raise ValueError(f"{name} is {getattr(self, name)}; it must be at least {least}")
        if self.heartbeat_timeout_ms <= self.heartbeat_ms:
            raise ValueError("heartbeat_timeout_ms must be longer than heartbeat_ms")
        if self.reconnect_ms_max < self.reconnect_ms:
            raise ValueError("reconnect_ms_max must not be shorter than reconnect_ms")
