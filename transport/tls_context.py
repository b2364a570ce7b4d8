"""Creates TLS contexts from certificate files, and again when the files change."""

import os
import re
import stat
from collections.abc import Callable
lazy import ssl

lazy from cryptography import x509

from coord.transport.base import TransportError
from coord.transport.secret_paths import HIDDEN_PATH, is_evidently_path
from coord.transport.settings import TlsFiles

_PEM = "-----BEGIN "
_OTHERS = stat.S_IRWXG | stat.S_IRWXO
_CERTIFICATE = re.compile(rb"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]+-----END [A-Z0-9 ]+-----")
FOLLOW_MS = 1_000.0
"""How often the files are looked at while no connection begins."""
_Stamp = tuple[tuple[int, ...] | None, ...]


class TlsContext:
    """The TLS context for new connections.

    Existing connections keep their context. When a certificate authority is removed from the
    files, `withdrawals` increases, and the owner of those connections must close them.
    """

    def __init__(
        self,
        files: TlsFiles | None,
        *,
        listens: bool = False,
        on_fault: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Store the paths; the files are read later.

        Args:
            files: the paths; None: no TLS.
            listens: whether this side accepts connections.
            on_fault: called once for new files that cannot be used.
        """
        self._files = files
        self._listens = listens
        self._on_fault = on_fault
        self._stamp: _Stamp = ()
        self._context: ssl.SSLContext | None = None
        self.fault = ""
        """Why the newest files are not used; empty if they are."""
        self.withdrawals = 0
        """How often an authority has been removed from the files."""
        self._authorities: frozenset[bytes] = frozenset()
        self._follow_at_ms = 0.0

    def follow(self, now_ms: float) -> int:
        """Read the files in use again if it is time and they have changed; return `withdrawals`."""
        if now_ms >= self._follow_at_ms and self._authorities:
            self._follow_at_ms = now_ms + FOLLOW_MS
            self.current()
        return self.withdrawals

    def for_server(
        self, prepare: Callable[[ssl.SSLContext], object] = lambda _context: None
    ) -> ssl.SSLContext:
        """Return a context for an asyncio server, whose new connections use the current files.

        Args:
            prepare: completes each context before it is used.
        """

        def current() -> ssl.SSLContext:
            context = self.current()
            prepare(context)
            return context

        def renew(connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
            connection.context = current()

        first = current()
        first.sni_callback = renew  # called for every connection, with or without a name
        return first

    def current(self) -> ssl.SSLContext:
        """Return the context for a new connection, from the current files.

        If newer files are invalid, the last valid ones stay in use.

        Raises:
            TransportError: there were never valid files; the message names the file and what to do.
        """
        files = self._files
        if files is None or (self._listens and not files.cert_file):
            raise TransportError("no certificate is configured here for tls://")
        stamp = tuple(map(_stamp_of, (files.cert_file, files.key_file, files.ca_file)))
        if self._context is None or stamp != self._stamp:
            self._stamp = stamp
            try:
                authorities = _authorities_in(files.ca_file)
                self._context = self._load(files)
                self.fault = ""
                self.withdrawals += _is_any_withdrawn(self._authorities, authorities)
                self._authorities = authorities
            except TransportError as error:
                if self._context is None:
                    raise
                self.fault = f"{error}; the previous files stay in use"
                self._on_fault(self.fault)
        return self._context

    def _load(self, files: TlsFiles) -> ssl.SSLContext:
        context = ssl.SSLContext(
            ssl.PROTOCOL_TLS_SERVER if self._listens else ssl.PROTOCOL_TLS_CLIENT
        )
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION | ssl.OP_NO_TICKET
        # Also trust an intermediate authority without its root.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if self._listens:
            context.num_tickets = 0  # session tickets are not used
            context.verify_mode = ssl.CERT_REQUIRED if files.ca_file else ssl.CERT_NONE
        elif not files.verifies:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if files.cert_file:
            _load_own(context, files.cert_file, files.key_file or files.cert_file)
        if files.ca_file:
            _load_authorities(context, files.ca_file)
        elif not self._listens:
            context.load_default_certs()
        return context


def _load_own(context: ssl.SSLContext, cert_file: str, key_file: str) -> None:
    mode = _mode_of(key_file, "private key")
    _mode_of(cert_file, "certificate")
    if mode & _OTHERS & ~_right_of_group(key_file):
        raise TransportError(
            f"cannot use the private key {key_file!r}: other users on this machine can read it "
            f"(mode {mode:04o}); run chmod 600 {key_file}. For a Kubernetes secret, set "
            "defaultMode: 0400, with fsGroup unless the pod runs as root. For a Docker secret, "
            "set mode: 0400"
        )

    def refuse_to_ask() -> str:
        raise TransportError(
            f"cannot use the private key {key_file!r}: it is encrypted; store it without a password"
        )

    try:
        context.load_cert_chain(cert_file, key_file, refuse_to_ask)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise TransportError(
                f"cannot use the certificate {cert_file!r}: the private key {key_file!r} does "
                "not match it"
            ) from error
        raise TransportError(
            f"cannot use the certificate {cert_file!r} with the private key {key_file!r}: "
            f"{_fault_in((cert_file, b'CERTIFICATE'), (key_file, b'PRIVATE KEY'))}"
        ) from error
    except OSError as error:
        raise TransportError(f"cannot read {cert_file!r} or {key_file!r}: {error}") from error


def _right_of_group(key_file: str) -> int:
    """Return the allowed group permission for a key owned by root, as used in containers."""
    file_stat = os.stat(key_file)
    # Kubernetes lets a pod's fsGroup read every secret, even if the pod runs as root.
    is_handed = os.geteuid() != 0 or (file_stat.st_gid != 0 and file_stat.st_gid in os.getgroups())
    return stat.S_IRGRP if file_stat.st_uid == 0 and is_handed else 0


def _load_authorities(context: ssl.SSLContext, ca_file: str) -> None:
    if ca_file.startswith(_PEM):
        try:
            return context.load_verify_locations(cadata=ca_file)
        except (ssl.SSLError, TypeError) as error:
            raise TransportError(
                "cannot use the CA certificates: their PEM text is damaged"
            ) from error
    try:
        context.load_verify_locations(ca_file)
    except ssl.SSLError as error:
        raise TransportError(
            f"cannot use the CA certificates {ca_file!r}: {_fault_in((ca_file, b'CERTIFICATE'))}"
        ) from error
    except OSError as error:
        raise TransportError(f"cannot read the CA certificates {ca_file!r}: {error}") from error


def _authorities_in(ca_file: str) -> frozenset[bytes]:
    """Return the certificates in a file of authorities, each as PEM."""
    if not ca_file or ca_file.startswith(_PEM):  # text never changes
        return frozenset()
    _mode_of(ca_file, "authorities")
    try:
        with open(ca_file, "rb") as file:
            return frozenset(_CERTIFICATE.findall(file.read()))
    except OSError as error:
        raise TransportError(f"cannot read the CA certificates {ca_file!r}: {error}") from error


def _is_any_withdrawn(before: frozenset[bytes], now: frozenset[bytes]) -> bool:
    """Whether the key of an authority is no longer trusted; a renewed one keeps its key."""
    if before <= now:
        return False
    try:
        keys = [x509.load_pem_x509_certificate(pem).public_key() for pem in now]
        return any(x509.load_pem_x509_certificate(pem).public_key() not in keys for pem in before)
    except ValueError:
        return True  # a form that only OpenSSL reads; new handshakes decide


def _fault_in(*files: tuple[str, bytes]) -> str:
    """Return a message about the file that lacks a PEM block of its kind, if any."""
    for path, kind in files:
        with open(path, "rb") as file:
            text = file.read()
        if kind + b"-----" not in text:
            return f"{path!r} contains no {kind.decode()} in PEM format"
    return "it is damaged, or its type is not supported by the TLS library"


def _mode_of(path: str, kind: str) -> int:
    """Return a file's permissions; TransportError if there is none."""
    try:
        return stat.S_IMODE(os.stat(path).st_mode)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or error
        shown = repr(path) if is_evidently_path(str(path)) else HIDDEN_PATH
        # A traceback would print the original error, which quotes the value.
        raise TransportError(f"cannot read the {kind} {shown}: {reason}") from None


def _stamp_of(path: str) -> tuple[int, ...] | None:
    try:
        file_stat = os.stat(path)
    except OSError, ValueError:
        return None
    return file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns, file_stat.st_mode
