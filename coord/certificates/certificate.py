"""Reads the owner, purpose, issuer and validity of certificates."""

import itertools
from datetime import datetime
from enum import StrEnum

import attrs
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from coord.errors import Misuse


class Kind(StrEnum):
    """Purposes of certificates."""

    AUTHORITY = "authority"  #: signs others
    MEMBER = "member"  #: identifies a host, and is accepted by peer ports
    CLIENT = "client"  #: logs a user in
    SERVER = "server"  #: only serves a page or a gateway


@attrs.frozen
class Certificate:
    """A summary of a certificate."""

    name: str
    """An authority's or a user's common name; for a member, what it was issued as."""
    kind: Kind
    hosts: tuple[str, ...]
    """Names and IP addresses for which it is valid."""
    signed_by: str
    begins: datetime
    ends: datetime


def read_certificate(pem: bytes) -> Certificate:
    """Return a summary of the first certificate in a PEM file.

    Raises:
        Misuse: there is none, or it is damaged.
    """
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        return Certificate(
            name=_name(certificate.subject),
            kind=_kind(certificate),
            hosts=_hosts(certificate),
            signed_by=_name(certificate.issuer),
            begins=certificate.not_valid_before_utc,
            ends=certificate.not_valid_after_utc,
        )
    except ValueError:
        raise Misuse("no certificate in PEM format") from None


def fingerprint(pem: bytes) -> str:
    """Return the SHA-256 of the first certificate in a PEM file, as browsers show it."""
    return x509.load_pem_x509_certificate(pem).fingerprint(SHA256()).hex(":").upper()


def is_signed_by(pem: bytes, authorities: bytes) -> bool:
    """Whether one of the authorities has signed a certificate of a chain; both are PEM."""
    try:
        chain, signers = map(x509.load_pem_x509_certificates, (pem, authorities))
    except ValueError:
        return False
    for certificate, signer in itertools.product(chain, signers):
        try:
            certificate.verify_directly_issued_by(signer)
        except ValueError, TypeError, InvalidSignature:
            continue
        return True
    return False


def _name(name: x509.Name) -> str:
    """Return the most specific part of a name."""
    for kind in (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.ORGANIZATION_NAME):
        if attributes := name.get_attributes_for_oid(kind):
            return str(attributes[0].value)
    return name.rfc4514_string()


def _kind(certificate: x509.Certificate) -> Kind:
    extensions = certificate.extensions
    try:
        if extensions.get_extension_for_class(x509.BasicConstraints).value.ca:
            return Kind.AUTHORITY
    except x509.ExtensionNotFound:
        pass  # an old certificate, and no authority
    try:
        usages = extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return Kind.MEMBER  # valid for all purposes
    if ExtendedKeyUsageOID.SERVER_AUTH not in usages:
        return Kind.CLIENT
    return Kind.MEMBER if ExtendedKeyUsageOID.CLIENT_AUTH in usages else Kind.SERVER


def _hosts(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    addresses = names.get_values_for_type(x509.IPAddress)
    return (*names.get_values_for_type(x509.DNSName), *(str(address) for address in addresses))
