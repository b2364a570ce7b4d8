"""The TLS options of a node's port, as in etcd."""

from collections.abc import Iterator, Mapping
from pathlib import Path

import attrs

from coord.transport.addresses import secured
from coord.transport.base import TransportError
from coord.transport.settings import TlsFiles
lazy from coord.transport.tls_context import TlsContext


@attrs.frozen(kw_only=True)
class PortTls:
    """The certificate of a port, and which clients it accepts."""

    cert_file: str = ""
    """Certificate for incoming connections, and for those of this member to others."""
    key_file: str = ""
    trusted_ca_file: str = ""
    """If set, incoming connections need a certificate of this authority."""
    client_cert_auth: bool = False
    """The same as giving the authority; supported because etcd has this option."""
    auto_tls: bool = False
    """Without `cert_file`: encrypt with a generated certificate, and do not check others."""
    allow_plain: bool = False
    """Also accept connections without TLS, and use addresses as written: for switching a cluster to
    TLS.
    """

    @property
    def is_on(self) -> bool:
        """Whether the port uses TLS."""
        return bool(self.cert_file or self.auto_tls)

    @property
    def requires_certificates(self) -> bool:
        """Whether only holders of a trusted certificate can connect."""
        return bool(self.trusted_ca_file) and not self.allow_plain

    @property
    def has_own_files(self) -> bool:
        """Whether any TLS option other than `allow_plain` is set for this port."""
        given = self.cert_file or self.key_file or self.trusted_ca_file
        return bool(given or self.client_cert_auth or self.auto_tls)

    @property
    def is_automatic(self) -> bool:
        """Whether the certificate is generated."""
        return self.auto_tls and not self.cert_file

    def listening(self, address: str) -> str:
        """Return the listen address: with TLS, tcp means tls."""
        return secured(address) if self.is_on else address

    def reached(self, address: str) -> str:
        """Return the address of another member with the same options."""
        return address if self.allow_plain else self.listening(address)

    def files(self, automatic: tuple[Path, Path] | None = None) -> TlsFiles | None:
        """Return the TLS files for the transport; None for a port without TLS.

        Args:
            automatic: certificate and key where `is_automatic`.
        """
        if not self.is_on:
            return None
        if automatic is not None:
            certificate, key = (str(file) for file in automatic)
            return TlsFiles(
                cert_file=certificate, key_file=key, verifies=False, admits_plain=self.allow_plain
            )
        return TlsFiles(
            cert_file=self.cert_file,
            key_file=self.key_file,
            ca_file=self.trusted_ca_file,
            admits_plain=self.allow_plain,
        )

    def faults(self, prefix: str, listening: Mapping[str, str]) -> Iterator[str]:
        """Yield errors: incomplete options and unusable files.

        Args:
            prefix: prefix of the port's options.
            listening: the listen addresses that use these options, by option name.
        """
        needs = f"{prefix}cert-file and {prefix}key-file"
        if bool(self.cert_file) != bool(self.key_file):
            given, missing = ("cert-file", "key-file")[:: 1 if self.cert_file else -1]
            yield f"{prefix}{given} is given without {prefix}{missing}; both are required"
        elif self.trusted_ca_file and not self.cert_file:
            yield f"{prefix}trusted-ca-file also needs {needs}"
        elif self.cert_file and (fault := _file_fault(self.files())):
            yield fault
        if self.client_cert_auth and not self.trusted_ca_file:
            yield f"{prefix}client-cert-auth also needs {prefix}trusted-ca-file"
        if self.allow_plain and not self.is_on:
            yield f"{prefix}allow-plain is for a port with TLS; give {needs}, or {prefix}auto-tls"
        if not self.is_on and not self.key_file:
            for label, address in listening.items():
                if address.startswith(("tls://", "https://")):
                    yield f"{label} {address!r} needs {needs}, or {prefix}auto-tls"


def _file_fault(files: TlsFiles | None) -> str:
    """Return the transport's error for the files; "" if they are valid."""
    assert files is not None
    try:
        TlsContext(files, listens=True).current()
    except TransportError as error:
        return str(error)
    return ""
