"""Updates a server's files for a new address or an additional host name."""

import re
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path

from coord.certificates.certificate import is_signed_by, read_certificate
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.certificates.hosts import plain_host
from coord.certificates.issuer import renew
from coord.errors import Misuse
from coord.server_setup.layout import Machine
from coord.server_setup.plan import CERTIFICATE_DAYS, Entry, bracketed, listen_host_of


def wider_certificates(machine: Machine, hosts: Iterable[str]) -> list[Entry]:
    """Reissue the certificates that lack one of the hosts, keeping their earlier hosts.

    Keys stay, so a service can read its two files at any moment. A console's certificate of
    another authority is the operator's business.

    Raises:
        Misuse: the member's certificate lacks one, and is of another authority.
    """
    folder = CertificateFolder(machine.tls)
    wanted = tuple(hosts)
    entries = []
    now = datetime.now(UTC).replace(microsecond=0)
    for name in ("member", "console"):
        if not (file := folder.certificate_file(name)).exists():
            continue
        old = folder.read(name)
        authority = folder.read(AUTHORITY)
        known = read_certificate(old.certificate).hosts
        if not (lacking := [host for host in wanted if host not in known]):
            continue
        if is_signed_by(old.certificate, authority.certificate):
            certificate = renew(authority, old, now, CERTIFICATE_DAYS, hosts=(*lacking, *known))
            entries.append(Entry(file, f"certificate, also for {', '.join(lacking)}", certificate))
        elif name == "member":
            detail = (
                f"{file} has another issuer, and is not valid for {', '.join(lacking)}; get a "
                "certificate that includes these hosts from that issuer"
            )
            raise Misuse(detail)
    return entries


def moved_files(machine: Machine, name: str, old: str, new: str) -> Iterator[Entry]:
    """Yield the files that name the host `old`, with `new` in its place and all else as it is.

    The member's settings come last. They say where the server is, so until they are written, a
    repetition finds the same work.
    """
    before = re.escape(bracketed(old))
    reached = bracketed(new)
    listens = bracketed(listen_host_of(new))
    connection = {rf"(\A[^\n]*?[/@,]|(?<=,)){before}(?=:\d)": reached}
    rules: dict[Path, dict[str, str]] = {
        **dict.fromkeys(sorted(machine.etc.glob("*.conn")), connection),
        machine.etc / "alerts.env": {
            rf"(^COORD_ALERTS_CONSOLE_URL=https://){before}(?=:)": reached
        },
        machine.etc / "console.env": {
            rf"(^LISTEN=){before}(?=:\d)": listens,
            rf"(^NAME=){re.escape(old)}$": new,
        },
        machine.settings(name): {
            rf"(^\W*listen\W?\w+.*?[/\"']){before}(?=:\d)": listens,
            rf"(^\W*advertise\W?\w+.*?[/\"']){before}(?=:\d)": reached,
        },
    }
    for file, changes in rules.items():
        text = was = file.read_text() if file.exists() else ""
        for pattern, host in changes.items():
            text = re.sub(pattern, rf"\g<1>{host}", text, flags=re.MULTILINE)
        if text != was:
            owner = file.owner() if machine.is_real else ""
            mode = file.stat().st_mode & 0o777
            yield Entry(file, f"now at {plain_host(new)}", text.encode(), mode, owner)
