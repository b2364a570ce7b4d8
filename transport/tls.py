"""TLS over a non-blocking socket, with the socket methods that a Connection uses.

Data is encrypted in memory and sent with one call, so that a message needs no more system calls
than without TLS. Unsent encrypted data is kept, and the plaintext counts as sent only when all of
it was sent. As with OpenSSL's SSL_write, after BlockingIOError the caller must repeat the call with
the same data, possibly followed by more.
"""

import contextlib
import socket as network
from collections.abc import Callable, Iterable
from typing import cast
lazy import ssl

from coord.transport.tls_errors import StreamFault, fault_of
from coord.transport.tls_identity import common_name, is_for_members, is_for_pages
from coord.transport.zmtp_wire import GREETING, refusal

type Buffer = bytes | memoryview
Interest = Callable[[int, bool], None]
"""Called with (descriptor, whether to wait until it is writable)."""

_RECORD_BYTES_MAX = 16 * 1024  # of plaintext
_WRITE_BYTES = 64 * 1024  # data encrypted at a time, which limits the buffer for a slow reader
_READ_BYTES = 32 * 1024  # data decrypted at a time; the connection keeps this buffer
SCRATCH_BYTES = 128 * 1024
"""Recommended buffer size for recv_into()."""

_TLS_BEGINS = (21, 22)  # an alert, a handshake
_ONLY_TLS = "this port requires TLS: use tls:// instead of tcp://"
_NO_TLS_THERE = "that port does not use TLS: use tcp:// instead of tls://"
_NOT_FOR_MEMBERS = "the certificate lacks the extended key usage serverAuth, which members need"
_NO_MEMBER_THERE = "its certificate is for a console or a gateway, not for a member"


class Incomplete(BlockingIOError):
    """A partial TLS record has arrived."""


class TlsStream:
    """A TLS connection. Every call continues the handshake, and no call blocks."""

    __slots__ = ("_admits_plain", "_cipher", "_incoming", "_interest", "_is_caller", "_is_met",
                 "_is_open", "_is_plain", "_left_bytes", "_members_only", "_outgoing", "_read",
                 "_socket", "_taken_bytes", "_tls", "_watches_room", "has_begun",
                 "identity")  # fmt: skip

    def __init__(
        self,
        inner: network.socket,
        context: ssl.SSLContext,
        interest: Interest,
        host: str | None = None,
        *,
        admits_plain: bool = False,
        members_only: bool = False,
    ) -> None:
        """Create the connection before the handshake; nothing is sent yet.

        Args:
            inner: connected or about to be, non-blocking; closed by close().
            context: the certificates of this side.
            interest: called to enable or disable write events.
            host: the host to which this side connects, with write events already enabled; None for
                an incoming connection.
            admits_plain: whether an incoming connection may be without TLS.
            members_only: whether the other side needs a member certificate, if its certificate is
                checked.
        """
        self._socket = inner
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=host is None, server_hostname=host
        )
        # recv_into() returns the number of bytes, but the type stubs do not say so
        self._read = cast(Callable[[int, memoryview], int], self._tls.read)
        self._interest = interest
        self._is_caller = self._watches_room = host is not None
        self._admits_plain = admits_plain
        self._members_only = members_only
        self._is_met = False  # something has come from the other side
        self._is_open = False  # the handshake is done
        self._is_plain = False
        self._cipher: Buffer = b""  # not sent yet
        # Size of the plaintext that was last encrypted, until all of it is sent.
        self._taken_bytes = 0
        self._left_bytes = 0  # encrypted bytes of that which the socket has accepted
        self.has_begun = False
        """Whether the handshake is in progress or done."""
        self.identity = ""
        """The common name in the other side's verified certificate, if any."""

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def getsockopt(self, level: int, option: int, size_bytes: int) -> bytes:
        """Return an option of the socket."""
        return self._socket.getsockopt(level, option, size_bytes)

    def close(self) -> None:
        """Close at once; unsent data is lost."""
        self._socket.close()

    @property
    def early_bytes(self) -> int:
        """Number of sent plaintext bytes that send() has not reported yet."""
        return min(self._left_bytes, self._taken_bytes)

    def watch_room(self, _descriptor: int, writes: bool) -> None:
        """Set whether the Connection wants to be woken when the socket is writable.

        During the handshake this has no effect: the socket is writable, but no data can be sent
        yet, so it would be woken continuously.
        """
        if self._is_open or self._is_plain:
            self._watch(writes)

    # --- out --------------------------------------------------------------------------------

    def send(self, data: Buffer) -> int:
        """Send the beginning of `data`; return how much.

        Raises:
            BlockingIOError: not writable or not connected yet. Call again with the same data when
                woken.
            OSError: the connection has ended.
        """
        if not self._is_open:
            return self._send_early(data)
        # With encrypted data left, the caller is repeating its plaintext: do not encrypt it twice.
        if not self._cipher:
            if len(data) > _WRITE_BYTES:
                data = memoryview(data)[:_WRITE_BYTES]
            self._taken_bytes = self._tls.write(data)
        self._push()
        taken_bytes = self._taken_bytes
        self._taken_bytes = 0
        return taken_bytes

    def sendmsg(self, buffers: Iterable[Buffer]) -> int:
        """Like send(), for several buffers, combined into as few pieces as possible."""
        gathered: list[Buffer] = []
        room = _WRITE_BYTES
        for data in buffers:
            gathered.append(data if len(data) <= room else memoryview(data)[:room])
            room -= len(data)
            if room <= 0:
                break
        return self.send(b"".join(gathered) if len(gathered) > 1 else gathered[0])

    def _send_early(self, data: Buffer) -> int:
        """Send on a connection without TLS; otherwise continue the handshake and send no data."""
        if self._is_plain:
            return self._socket.send(data)
        if self._is_met or self._is_caller:
            self._shake()
        raise BlockingIOError

    def _push(self) -> None:
        """Send the encrypted data; BlockingIOError if some remains."""
        cipher = self._cipher
        if not cipher:
            cipher = self._cipher = self._outgoing.read()
            self._left_bytes = 0
        sent_bytes = self._socket.send(cipher)
        if sent_bytes < len(cipher):
            self._left_bytes += sent_bytes
            self._cipher = memoryview(cipher)[sent_bytes:]
            raise BlockingIOError
        self._cipher = b""

    def _push_all(self) -> None:
        while self._cipher or self._outgoing.pending:
            self._push()

    # --- in ---------------------------------------------------------------------------------

    def recv_into(self, buffer: memoryview) -> int:
        """Read received data; return its size. 0: the other side has closed the connection.

        All complete records are returned, because the descriptor would not signal them again.

        Args:
            buffer: SCRATCH_BYTES long, for example; longer than two records.

        Raises:
            BlockingIOError: nothing has arrived; as Incomplete: nothing is complete.
            OSError: the connection has ended; a StreamFault has the reason.
        """
        if self._is_plain:
            return self._socket.recv_into(buffer)
        # Decrypt in place: the output is not longer than the input, apart from a partial record
        # received earlier.
        cipher = buffer[_RECORD_BYTES_MAX:]
        size_bytes = self._socket.recv_into(cipher)
        if size_bytes == 0:
            return 0
        if not self._is_met and not self._meet(cipher[0]):
            buffer[:size_bytes] = cipher[:size_bytes]
            return size_bytes
        total_bytes = 0
        for start in range(0, size_bytes, _READ_BYTES):
            self._incoming.write(cipher[start : min(start + _READ_BYTES, size_bytes)])
            if not self._is_open:
                self._shake()
            if self._is_open:
                total_bytes += self._decrypt(buffer[total_bytes:])
        if not total_bytes:
            raise Incomplete
        return total_bytes

    def _decrypt(self, buffer: memoryview) -> int:
        incoming = self._incoming
        read = self._read
        total_bytes = 0
        try:
            while incoming.pending:
                read_bytes = read(len(buffer), buffer[total_bytes:])
                if not read_bytes:
                    break  # the other side has closed the TLS session
                total_bytes += read_bytes
        except ssl.SSLWantReadError:
            pass  # the rest of a record is still missing
        except ssl.SSLError as error:
            raise StreamFault(fault_of(error)) from error
        return total_bytes

    # --- the handshake ----------------------------------------------------------------------

    def _meet(self, first: int) -> bool:
        """Check whether the other side uses TLS, from its first byte.

        Raises:
            StreamFault: it does not use TLS, and plain ZMTP is not allowed or not what it uses.
        """
        self._is_met = True
        if first in _TLS_BEGINS:
            return True
        is_zmtp = first == GREETING[0]
        if self._is_caller:
            raise StreamFault(_NO_TLS_THERE if is_zmtp else "it uses another protocol")
        if is_zmtp and self._admits_plain:
            self._is_plain = True
            self._watch(True)
            return False
        if is_zmtp:
            with contextlib.suppress(OSError):
                self._socket.send(refusal(_ONLY_TLS))
        raise StreamFault("did not use TLS" if is_zmtp else "used another protocol")

    def _shake(self) -> None:
        """Continue the handshake as far as possible.

        While waiting for the other side, write events are disabled, because the socket is always
        writable. After the handshake, waiting data is sent as soon as possible.
        """
        self.has_begun = True
        try:
            self._tls.do_handshake()
            is_done = True
        except ssl.SSLWantReadError:
            is_done = False
        except ssl.SSLError as error:
            with contextlib.suppress(OSError):
                self._push_all()  # OpenSSL has prepared an alert for the other side
            raise StreamFault(fault_of(error)) from error
        if is_done:
            self._identify()
        is_blocked = False
        try:
            self._push_all()
        except BlockingIOError:
            is_blocked = True
        self._is_open = is_done
        self._watch(is_done or is_blocked)

    def _identify(self) -> None:
        """Identify the other side after its certificate was verified.

        Raises:
            StreamFault: it is not allowed to connect.
        """
        checked = self._tls.getpeercert()
        if not checked:
            return
        is_unfit = self._members_only and not is_for_members(self._tls.getpeercert(True) or b"")
        if self._is_caller:
            if is_unfit or is_for_pages(checked):
                raise StreamFault(_NO_MEMBER_THERE)
            return
        if is_unfit:
            self._tls.write(refusal(_NOT_FOR_MEMBERS))
            with contextlib.suppress(OSError):
                self._push_all()
            raise StreamFault(f"is not a member: {_NOT_FOR_MEMBERS}")
        self.identity = common_name(checked)

    def _watch(self, writes: bool) -> None:
        if writes is not self._watches_room:
            self._watches_room = writes
            self._interest(self._socket.fileno(), writes)
