"""Reads the owner, purpose, issuer and validity of certificates."""

from datetime import datetime
from enum import StrEnum

import attrs
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from coord.errors import ErrorCode, Misuse


class Kind(StrEnum):
    """Purposes of certificates."""

    AUTHORITY = "authority"  #: signs others
    MEMBER = "member"  #: identifies a host, and is accepted by peer ports
    CLIENT = "client"  #: logs a user in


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
        found = x509.load_pem_x509_certificate(pem)
        return Certificate(
            name=_name(found.subject),
            kind=_kind(found),
            hosts=_hosts(found),
            signed_by=_name(found.issuer),
            begins=found.not_valid_before_utc,
            ends=found.not_valid_after_utc,
        )
    except ValueError:
        raise Misuse("no certificate in PEM form", ErrorCode.INVALID_OPTION) from None


def _name(name: x509.Name) -> str:
    """Return the most specific part of a name."""
    for kind in (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.ORGANIZATION_NAME):
        if found := name.get_attributes_for_oid(kind):
            return str(found[0].value)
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
    return Kind.MEMBER if ExtendedKeyUsageOID.SERVER_AUTH in usages else Kind.CLIENT


def _hosts(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    addresses = names.get_values_for_type(x509.IPAddress)
    return (*names.get_values_for_type(x509.DNSName), *(str(each) for each in addresses))
