"""An outgoing connection that reconnects automatically.

Messages are not queued while disconnected. Heartbeats are sent regularly; if the other side does
not answer, the connection is closed and opened again. The time limit for an answer starts when the
heartbeat has arrived, because a long message before it may take many seconds on a slow line.
"""

import socket as network
from collections.abc import Callable
from typing import Any

from coord.transport.addresses import Address, begin_to_connect, local_target, parse, reason_of
from coord.transport.beat import next_beat_ms
from coord.transport.link_fault import ACCEPTED_ONLY, LinkFault
from coord.transport.send_buffers import LARGE_BYTES
from coord.transport.settings import LinkSettings
from coord.transport.tcp_counts import TcpCounts
from coord.transport.tls import SCRATCH_BYTES, TlsStream
from coord.transport.tls_context import TlsContext
from coord.transport.tls_errors import WITHDRAWN
from coord.transport.tls_handshakes import PATIENCE
from coord.transport.traffic import Traffic
from coord.transport.unpatched import start_daemon, unpatched
from coord.transport.zmtp_connection import READ_BYTES, Connection, ConnectionEnded, Interest
from coord.transport.zmtp_poller import READABLE, WRITABLE, Poller, monotonic_ms
from coord.transport.zmtp_wire import Decoder, Event, ping, pong

Target = tuple[int, Any]
"""An address family and a socket address."""

_READS_PER_TURN = 4
LOOKUP_MS = 10.0  # interval for checking a name lookup
_LONG_MS = 1_000.0  # `why_down` reports an attempt that is unanswered for this long

OnEvents = Callable[[list[Event]], None]
"""Called with the events that were received."""
OnChange = Callable[[bool], None]
"""Called when the connection is established or lost."""


class Lookup:
    """A lookup, started when created. Numeric addresses and local paths are resolved at once."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self.found: list[Target] = []
        """Where to connect, best first; empty if there is no such host."""
        self.is_over = True
        """Whether the lookup is finished."""
        if address.is_local:
            self.found = [(network.AF_UNIX, local_target(address))]
            return
        try:
            self.found = self._ask(network.AI_NUMERICHOST)
        except OSError, ValueError:
            self.is_over = False
            # A daemon thread, so that a name server that never answers does not keep the process
            # alive.
            try:
                start_daemon(self._ask_for_name, "coord-lookup")
            except RuntimeError:
                self.is_over = True  # no more threads available: treat it as no answer

    def _ask_for_name(self) -> None:
        try:
            self.found = self._ask(0)
        except OSError, ValueError:
            self.found = []
        finally:
            self.is_over = True

    def _ask(self, flags: int) -> list[Target]:
        answers = unpatched(network, "getaddrinfo")(
            self._address.host, self._address.port, type=network.SOCK_STREAM, flags=flags
        )
        return [(int(family), target) for family, _, _, _, target in answers]


class Outgoing:
    """A socket with one connection, for ZeroMQ's types PUSH and DEALER. For one thread."""

    def __init__(
        self,
        address: str,
        kind: bytes,
        welcome: bytes,
        message_bytes_max: int,
        ttl_ms: int,
        settings: LinkSettings,
        poller: Poller,
        tls: TlsContext,
        on_events: OnEvents = lambda _events: None,
        on_change: OnChange = lambda _is_up: None,
        on_round_trip: Callable[[float], None] = lambda _took_ms: None,
        on_fault: Callable[[str], None] = lambda _reason: None,
        traffic: Traffic | None = None,
        members_only: bool = False,
    ) -> None:
        """Store the address; the first tend() starts to connect.

        Args:
            address: tcp://HOST:PORT, tls://HOST:PORT or ipc://PATH.
            kind: the ZeroMQ socket type of this side.
            welcome: the required socket type of the other side.
            message_bytes_max: maximum size of a received message.
            ttl_ms: silence of this side after which the other may close the connection.
            settings: limits and timeouts.
            poller: watches the descriptor.
            tls: the TLS context for tls:// addresses.
            on_events: called with received messages, from the poller's wait().
            on_change: called when the connection is established or lost.
            on_round_trip: called with the round-trip time of a heartbeat in milliseconds. Only
                accurate if the other side sends nothing else.
            on_fault: called when the other side refuses the connection for a new reason, or
                violates the protocol. Not called if nobody listens there.
            traffic: counts the bytes.
            members_only: whether the other side needs a member certificate.

        Raises:
            TransportError: invalid address, or TLS cannot be used.
        """
        self.address = address
        self._parsed = parse(address)
        self._tls = tls
        self._members_only = members_only
        self._withdrawals = 0  # `TlsContext.withdrawals` when the current connection began
        if self._parsed.is_tls:
            tls.current()
        self._kind = kind
        self._welcome = frozenset((welcome,))
        self._message_bytes_max = message_bytes_max
        self._ttl_ms = ttl_ms
        self._settings = settings
        self._poller = poller
        self._on_events = on_events
        self._on_change = on_change
        self._on_round_trip = on_round_trip
        self._traffic = traffic or Traffic()
        self._is_timed = False  # a heartbeat is unanswered, with nothing queued before it
        scratch_bytes = SCRATCH_BYTES if self._parsed.is_tls else READ_BYTES
        self._scratch = memoryview(bytearray(scratch_bytes))
        self._connection: Connection | None = None
        self._lookup: Lookup | None = None
        self._recheck: Lookup | None = None  # made while an address does not answer
        self._has_switched = False  # this attempt has replaced one at an outdated address
        self._is_corked = False
        self._is_ping_last = False  # nothing was queued after the last heartbeat
        self._tried = 0  # position in the resolved addresses
        self._pause_ms = settings.reconnect_ms
        self._asked_ms = 0.0  # when the unanswered heartbeat was sent
        self._asked_bytes = 0  # position of the heartbeat's end in the queued data
        self._taken_bytes = 0  # how much of the queued data had arrived at the last check
        self.is_up = False
        """Whether the connection is established."""
        self.changed_ms = monotonic_ms()
        """Since when it has been established, or not."""
        self.is_refused = False
        """Whether nothing listens any more where the last connection was established."""
        self._target: Target | None = None  # of the present or last attempt
        self._reached: Target | None = None  # of the last established connection
        self._past = TcpCounts()  # of earlier connections
        self.fault = LinkFault(on_fault)
        """Why it is not connected."""
        self.due_ms = 0.0
        """When to call tend() next, by coord.transport.zmtp_poller.monotonic_ms."""
        self.reads = True
        """Whether to read incoming data; otherwise, it waits at the other side."""

    def send(self, header: bytes, payload: bytes) -> bool:
        """Send one message or queue it; False: not connected, or the queue is full."""
        connection = self._connection
        if connection is None or not self.is_up or connection.is_full:
            return False
        if self._is_ping_last:
            self._is_ping_last = False
            if len(payload) >= LARGE_BYTES:
                # A libzmq receiver ends the connection unless a complete frame follows a heartbeat
                # within its time to live. This message may take longer on a slow link.
                connection.queue_command(pong(b""))
        connection.queue(header, payload)
        if not self._is_corked:
            self._flush(connection)
        # The flush may have ended the connection, and dropped the message with it.
        return self._connection is connection

    def cork(self, *, is_on: bool) -> None:
        """If `is_on`, only queue messages. Otherwise, flush them and stop queueing new ones."""
        self._is_corked = is_on
        if not is_on and self._connection is not None and self.is_up and self.unsent:
            self._flush(self._connection)

    @property
    def unsent(self) -> int:
        """Number of queued messages."""
        return self._connection.unsent if self._connection is not None else 0

    @property
    def is_transferring(self) -> bool:
        """Whether part of a message has arrived, or a heartbeat waits behind one being sent."""
        connection = self._connection
        if connection is None or not self.is_up:
            return False
        is_behind = connection.heard_ms < self._asked_ms and self._taken_bytes < self._asked_bytes
        return is_behind or connection.held_bytes > 0

    @property
    def why_down(self) -> str:
        """Why it is not connected; empty while it is, or when the first attempt has just begun."""
        connection = self._connection
        if self.fault.text or self.is_up or connection is None:
            return self.fault.text
        waited_ms = monotonic_ms() - connection.began_ms
        return _unanswered(connection, waited_ms) if waited_ms >= _LONG_MS else ""

    @property
    def tcp_counts(self) -> TcpCounts:
        """What the system has counted for all connections to this address."""
        past = self._past
        connection = self._connection
        if connection is None:
            return past
        now = connection.tcp_counts
        return TcpCounts(past.sent + now.sent, past.again + now.again, now.round_trip_ms)

    def poll(self) -> None:
        """Process all available data without waiting for the poller."""
        now_ms = monotonic_ms()
        if now_ms >= self.due_ms:
            self.tend(now_ms)
        if self.is_up:
            self._on_ready(READABLE)

    def tend(self, now_ms: float) -> None:
        """Connect if it is due, send heartbeats, and disconnect if the other side is silent."""
        if now_ms < self.due_ms:
            return
        connection = self._connection
        settings = self._settings
        if connection is None:
            self._connect(now_ms)
        elif self._parsed.is_tls and self._tls.follow(now_ms) != self._withdrawals:
            self._end(now_ms, WITHDRAWN)
        elif not self.is_up:
            # Still connecting: enforce the time limit, which is longer during a TLS handshake.
            patience = PATIENCE if connection.is_shaking else 1
            self.due_ms = connection.began_ms + patience * settings.handshake_ms
            if now_ms >= self.due_ms:
                self._end(now_ms, _unanswered(connection, now_ms - connection.began_ms))
            elif not connection.has_sent and not self._has_switched:
                self._follow_name(now_ms)
        elif self._is_answering(connection, now_ms):
            # Connected and alive: send the next heartbeat.
            taken_bytes = connection.taken_bytes
            before_bytes = connection.queued_bytes
            connection.queue_command(ping(self._ttl_ms))
            self._is_ping_last = True
            # The oldest unanswered heartbeat counts, or each new one would extend the limit.
            if connection.heard_ms >= self._asked_ms:
                self._asked_ms = now_ms
                self._asked_bytes = connection.queued_bytes
                # With nothing queued before it, the heartbeat arrives at once.
                is_clear = taken_bytes == before_bytes
                self._taken_bytes = self._asked_bytes if is_clear else taken_bytes
                self._is_timed = is_clear
            self.due_ms = next_beat_ms(now_ms, settings.heartbeat_ms)
            if (overdue_ms := self._asked_ms + settings.heartbeat_timeout_ms + 1) > now_ms:
                self.due_ms = min(self.due_ms, overdue_ms)
            self._flush(connection)
        elif self._connection is connection:
            self._end(now_ms, f"no answer to heartbeats for {settings.heartbeat_timeout_ms} ms")

    def _is_answering(self, connection: Connection, now_ms: float) -> bool:
        """Whether data has arrived since the last heartbeat, or may still arrive in time."""
        if not self.reads:
            return True  # incoming data is not being read
        if connection.heard_ms >= self._asked_ms:
            # The time is irrelevant, because this side may not have sent another
            # heartbeat.
            return True
        if self._taken_bytes < self._asked_bytes:
            taken_bytes = connection.taken_bytes
            # It is still receiving the data before the heartbeat.
            if taken_bytes > self._taken_bytes:
                self._taken_bytes = taken_bytes
                self._asked_ms = now_ms
        if now_ms - self._asked_ms <= self._settings.heartbeat_timeout_ms:
            return True
        self._on_ready(READABLE)  # the answer may have arrived but not been read yet
        return self._connection is connection and connection.heard_ms >= self._asked_ms

    def close(self) -> None:
        """Close at once; unsent data is lost."""
        connection = self._connection
        if self.is_up:
            self.is_up = False
            self.changed_ms = monotonic_ms()
        if connection is not None:
            self._past = self.tcp_counts._replace(round_trip_ms=0.0)
            self._connection = None
            self._poller.remove(connection.fileno)
            connection.close()

    def _connect(self, now_ms: float) -> None:
        lookup = self._lookup
        if lookup is None or (lookup.is_over and self._tried == len(lookup.found)):
            # The name may have a new address, so look it up again after trying all addresses.
            lookup = self._lookup = Lookup(self._parsed)
            self._tried = 0
        if not lookup.is_over:
            self.due_ms = now_ms + LOOKUP_MS
            return
        if not lookup.found:
            self._lookup = None
            self._pause(now_ms, f"no such host: {self._parsed.host}")
            return
        family, target = self._target = lookup.found[self._tried]
        self._tried += 1
        try:
            stream = begin_to_connect(family, target)
        except (OSError, ValueError) as error:  # the second error: an invalid path
            self._note_failure(error)
            is_missing = isinstance(error, FileNotFoundError)
            self._pause(now_ms, "no such socket file" if is_missing else reason_of(error))
            return
        watch_room: Interest = self._poller.watch_room
        transport_stream: network.socket | TlsStream = stream
        if self._parsed.is_tls:
            # The form used in certificates.
            host = self._parsed.host.partition("%")[0].removesuffix(".")
            context = self._tls.current()
            self._withdrawals = self._tls.withdrawals
            transport_stream = TlsStream(
                stream, context, watch_room, host, members_only=self._members_only
            )
            watch_room = transport_stream.watch_room
        connection = Connection(
            stream=transport_stream,
            kind=self._kind,
            decoder=Decoder(self._welcome, self._message_bytes_max),
            settings=self._settings,
            scratch=self._scratch,
            interest=watch_room,
            now_ms=now_ms,
            is_connected=False,
            traffic=self._traffic,
        )
        try:
            self._poller.add(connection.fileno, self._on_ready, writes=True)
        except OSError as error:
            connection.close()
            self._pause(now_ms, reason_of(error))
            return
        self._connection = connection
        self._recheck = None
        self._has_switched = False
        self.due_ms = now_ms + min(self._settings.handshake_ms, self._settings.reconnect_ms_max)

    def _follow_name(self, now_ms: float) -> None:
        """Give up an unanswered attempt as soon as the name no longer has that address.

        Not twice in a row, or a name with changing answers would never be reached on a slow link.
        """
        assert self._lookup is not None
        recheck = self._recheck = self._recheck or Lookup(self._parsed)
        if not recheck.is_over:
            self.due_ms = now_ms + LOOKUP_MS
        elif recheck.found and self._lookup.found[self._tried - 1] not in recheck.found:
            self.close()
            self._lookup = recheck
            self._tried = 0
            self._connect(now_ms)
            self._has_switched = True
        else:
            self._recheck = None
            self.due_ms = min(self.due_ms, now_ms + self._settings.reconnect_ms_max)

    def _on_ready(self, state: int) -> None:
        connection = self._connection
        if connection is None:
            return
        if state & WRITABLE:
            self._flush(connection)
        if state & ~WRITABLE and self.reads:
            now_ms = monotonic_ms()
            for _ in range(_READS_PER_TURN):
                if self._connection is not connection or not self._read(connection, now_ms):
                    return

    def _read(self, connection: Connection, now_ms: float) -> bool:
        """Read once; return whether to continue reading."""
        try:
            events, is_more = connection.read(now_ms)
        except ConnectionEnded as ended:
            self._end(now_ms, ended)
            return False
        if connection.is_ready and not self.is_up:
            self.is_up = True
            self.changed_ms = now_ms
            self.is_refused = False
            self._reached = self._target
            self.fault.clear()
            self._asked_ms = 0.0
            self._is_timed = False
            self._pause_ms = self._settings.reconnect_ms
            self.due_ms = now_ms + self._settings.heartbeat_ms
            self._on_change(True)
        elif self._is_timed and connection.heard_ms > self._asked_ms:
            self._is_timed = False
            self._on_round_trip(now_ms - self._asked_ms)
        if events:
            self._on_events(events)
        return is_more

    def _flush(self, connection: Connection) -> None:
        try:
            connection.flush()
        except ConnectionEnded as ended:
            now_ms = monotonic_ms()
            if not self.is_up:
                # The other side may have sent a reason before it closed the connection.
                try:
                    connection.read(now_ms)
                except ConnectionEnded as read_error:
                    ended = read_error if read_error.is_remote else ended
            self._end(now_ms, ended)

    def _end(self, now_ms: float, reason: ConnectionEnded | str) -> None:
        was_up = self.is_up
        self.close()
        self._note_failure(reason.__cause__ if isinstance(reason, ConnectionEnded) else None)
        self._pause(now_ms, reason)
        if was_up:
            self._on_change(False)

    def _note_failure(self, error: BaseException | None) -> None:
        # A name can have further addresses, at which the other side has never listened.
        if self._target == self._reached:
            self.is_refused = isinstance(error, ConnectionRefusedError | FileNotFoundError)

    def _pause(self, now_ms: float, reason: ConnectionEnded | str) -> None:
        addresses = len(self._lookup.found) if self._lookup is not None else 0
        self.fault.record(reason, addresses)
        self.due_ms = now_ms + self._pause_ms
        self._pause_ms = min(2 * self._pause_ms, self._settings.reconnect_ms_max)


def _unanswered(connection: Connection, waited_ms: float) -> str:
    # The other system accepts connections also for a process that is frozen or has too many.
    what = ACCEPTED_ONLY if connection.has_sent else "no answer"
    return f"{what} within {waited_ms:.0f} ms"
