"""The generated certificate of a node without a configured one, created at its first start."""

from collections.abc import Iterable
from datetime import datetime
from pathlib import Path

from coord.certificates.certificate import read_certificate
from coord.certificates.folder import CertificateFolder
from coord.certificates.hosts import plain_host
from coord.certificates.issuer import self_signed
from coord.errors import Misuse

_DAYS = 3650


def automatic_files(
    folder: Path, port: str, member: str, addresses: Iterable[str], now: datetime
) -> tuple[Path, Path]:
    """Return the files of a self-signed certificate and its key, used only for encryption.

    Args:
        folder: where they are kept.
        port: distinguishes the certificates of a node.
        member: name of the member.
        addresses: addresses of the port.
        now: expired ones are replaced.

    Raises:
        OSError: the folder cannot be written to.
    """
    kept = CertificateFolder(folder)
    if not _holds(kept, port, now):
        kept.add(port, self_signed(member, _hosts(addresses), now, _DAYS), replace=True)
    return kept.certificate_file(port), kept.key_file(port)


def _holds(kept: CertificateFolder, name: str, now: datetime) -> bool:
    try:
        return read_certificate(kept.read(name).certificate).ends > now
    except Misuse:
        return False  # missing or incomplete, because the node was killed meanwhile


def _hosts(addresses: Iterable[str]) -> list[str]:
    """Return the hosts that addresses name; a wildcard names none."""
    hosts = ["localhost", "127.0.0.1", "::1"]
    for address in addresses:
        try:
            hosts.append(plain_host(address))
        except Misuse:
            continue
    return hosts
