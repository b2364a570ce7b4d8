"""Creates certificates for an authority, members, users and pages.

All values are PEM. Keys use the curve P-256, in PKCS #8 without a password, which every TLS library
accepts. A renewed certificate keeps its key, so that both files match at any time during the
replacement.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta

import attrs
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric.ec import (
    SECP256R1,
    EllipticCurvePrivateKey,
    generate_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from coord.certificates.certificate import Kind, read_certificate
from coord.certificates.hosts import as_san
from coord.errors import Misuse
from coord.transport.tls_identity import SERVER_TITLE

BACKDATED = timedelta(hours=1)
"""Certificates are valid from this long before their creation, because other clocks may be behind.
"""
NAME_CHARACTERS_MAX = 64  # X.509's limit for a common name

_ORGANIZATION = "coord"
_USAGES = {
    Kind.MEMBER: (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH),
    Kind.CLIENT: (ExtendedKeyUsageOID.CLIENT_AUTH,),
    Kind.SERVER: (ExtendedKeyUsageOID.SERVER_AUTH,),
}


@attrs.frozen
class Pair:
    """A certificate and its private key, both PEM."""

    certificate: bytes
    key: bytes = attrs.field(repr=False)


def make_authority(now: datetime, days: int) -> Pair:
    """Create an authority with a unique name."""
    key = generate_private_key(SECP256R1())
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    name = _name((NameOID.COMMON_NAME, f"coord authority {identifier.digest.hex()[:8]}"))
    usage = _key_usage(signs_certificates=True)
    builder = (
        _builder(name, name, key, now, now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
    )
    return _signed(builder, key, key)


def issue_member(
    authority: Pair, name: str, hosts: Iterable[str], now: datetime, days: int
) -> Pair:
    """Create a member certificate, valid for the given hosts and for connecting to other members.

    It has no common name, so it logs no user in.

    Args:
        authority: the signing authority.
        name: name of the certificate.
        hosts: names and IP addresses at which it will be used.
        now: the current time.
        days: days of validity, limited by that of the authority.

    Raises:
        Misuse: the authority has expired or is invalid, or a name or host is not allowed.
    """
    subject = _name((NameOID.ORGANIZATIONAL_UNIT_NAME, name))
    return _issue(authority, subject, Kind.MEMBER, hosts, now, days)


def issue_server(
    authority: Pair, name: str, hosts: Iterable[str], now: datetime, days: int
) -> Pair:
    """Create a certificate that only serves a page or a gateway at the given hosts.

    It opens no connection, and neither members nor clients take its holder for a member.

    Raises:
        Misuse: as in issue_member.
    """
    subject = _name((NameOID.ORGANIZATIONAL_UNIT_NAME, name), (NameOID.TITLE, SERVER_TITLE))
    return _issue(authority, subject, Kind.SERVER, hosts, now, days)


def issue_client(authority: Pair, user: str, now: datetime, days: int) -> Pair:
    """Create a client certificate that logs `user` in, and is not accepted by members' peer ports.

    Raises:
        Misuse: as in issue_member.
    """
    return _issue(authority, _name((NameOID.COMMON_NAME, user)), Kind.CLIENT, (), now, days)


def self_signed(name: str, hosts: Iterable[str], now: datetime, days: int) -> Pair:
    """Create a self-signed member certificate, which only serves for encryption."""
    key = generate_private_key(SECP256R1())
    subject = _name((NameOID.ORGANIZATIONAL_UNIT_NAME, name))
    builder = _builder(subject, subject, key, now, now + timedelta(days=days))
    return _signed(_for_use(builder, Kind.MEMBER, hosts), key, key)


def renew(authority: Pair, old: Pair, now: datetime, days: int, hosts: Iterable[str] = ()) -> bytes:
    """Renew `old` for the same key, valid from now, and for `hosts` if any are given.

    If an authority is renewed, the certificates that it signed remain valid.

    Raises:
        Misuse: as in issue_member.
    """
    signer, signer_key = _load(authority)
    old_certificate = x509.load_pem_x509_certificate(old.certificate)
    key = _load_key(old)
    is_itself = old_certificate.public_key() == signer.public_key()
    ends = now + timedelta(days=days)
    if not is_itself:
        ends = _cap_at_authority_end(authority, now, ends)
    issuer = old_certificate.subject if is_itself else signer.subject
    builder = _builder(old_certificate.subject, issuer, signer_key, now, ends, key)
    if names := [as_san(host) for host in dict.fromkeys(hosts)]:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    for extension in old_certificate.extensions:
        if names and isinstance(extension.value, x509.SubjectAlternativeName):
            continue
        if not isinstance(extension.value, x509.AuthorityKeyIdentifier | x509.SubjectKeyIdentifier):
            builder = builder.add_extension(extension.value, critical=extension.critical)
    return _signed(builder, key, signer_key).certificate


def _issue(
    authority: Pair,
    subject: x509.Name,
    kind: Kind,
    hosts: Iterable[str],
    now: datetime,
    days: int,
) -> Pair:
    key = generate_private_key(SECP256R1())
    signer, signer_key = _load(authority)
    ends = _cap_at_authority_end(authority, now, now + timedelta(days=days))
    builder = _builder(subject, signer.subject, signer_key, now, ends, key)
    return _signed(_for_use(builder, kind, hosts), key, signer_key)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    issuer_key: EllipticCurvePrivateKey,
    now: datetime,
    ends: datetime,
    key: EllipticCurvePrivateKey | None = None,
) -> x509.CertificateBuilder:
    """Start building a certificate for `key`, or for the issuer's own key."""
    public = (key or issuer_key).public_key()
    of_issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .add_extension(of_issuer, critical=False)
    )


def _for_use(
    builder: x509.CertificateBuilder, kind: Kind, hosts: Iterable[str]
) -> x509.CertificateBuilder:
    """Add the extensions for the purpose of a certificate."""
    builder = (
        builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(_USAGES[kind]), critical=False)
    )
    names = [as_san(host) for host in dict.fromkeys(hosts)]
    if not names:
        return builder
    return builder.add_extension(x509.SubjectAlternativeName(names), critical=False)


def _signed(
    builder: x509.CertificateBuilder, key: EllipticCurvePrivateKey, by: EllipticCurvePrivateKey
) -> Pair:
    certificate = builder.sign(by, hashes.SHA256())
    return Pair(
        certificate.public_bytes(serialization.Encoding.PEM),
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        ),
    )


def _load(authority: Pair) -> tuple[x509.Certificate, EllipticCurvePrivateKey]:
    """Load an authority.

    Raises:
        Misuse: it is not an authority, or the key does not match.
    """
    certificate = x509.load_pem_x509_certificate(authority.certificate)
    if read_certificate(authority.certificate).kind is not Kind.AUTHORITY:
        raise Misuse("the signing certificate is not a CA certificate")
    return certificate, _load_key(authority)


def _load_key(pair: Pair) -> EllipticCurvePrivateKey:
    try:
        key = serialization.load_pem_private_key(pair.key, password=None)
    except ValueError, TypeError:
        # Without the library's message, which might contain the key.
        raise Misuse("the private key cannot be read, or has a password") from None
    certificate = x509.load_pem_x509_certificate(pair.certificate)
    if not isinstance(key, EllipticCurvePrivateKey):
        raise Misuse("the private key must be an elliptic curve key, as created by `coord cert`")
    if key.public_key() != certificate.public_key():
        raise Misuse("the private key does not match the certificate")
    return key


def _cap_at_authority_end(authority: Pair, now: datetime, ends: datetime) -> datetime:
    """Return `ends`, or the authority's end where that is sooner."""
    certificate = read_certificate(authority.certificate)
    if certificate.ends <= now:
        raise Misuse(
            f"{certificate.name} expired at {certificate.ends.isoformat()}: renew it first"
        )
    return min(ends, certificate.ends)


def _name(*parts: tuple[x509.ObjectIdentifier, str]) -> x509.Name:
    """Return a subject of the project's.

    Raises:
        Misuse: a part is too long, or empty.
    """
    for _, text in parts:
        if not 0 < len(text) <= NAME_CHARACTERS_MAX:
            raise Misuse(
                f"name {text!r}: a certificate name must have 1 to {NAME_CHARACTERS_MAX} characters"
            )
    own = x509.NameAttribute(NameOID.ORGANIZATION_NAME, _ORGANIZATION)
    return x509.Name([own, *(x509.NameAttribute(kind, text) for kind, text in parts)])


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )
