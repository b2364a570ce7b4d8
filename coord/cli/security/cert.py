"""`coord cert`: certificates for a cluster and its users."""

import os
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import Misuse
from coord.server_setup.layout import Machine
lazy from coord.certificates.certificate import Certificate, is_signed_by, read_certificate
lazy from coord.certificates.folder import AUTHORITY, CertificateFolder, check_name, read_pem
lazy from coord.certificates.hosts import plain_host
lazy from coord.certificates.issuer import issue_client, issue_member, issue_server, make_authority
lazy from coord.certificates.issuer import renew as renewed

# Loading the certificate library takes time, so only the functions that need it import it.

AUTHORITY_DAYS = 3650
DAYS = 365
_DAYS_MAX = 36_500
FOLDER = "coord-certs"
LOOPBACK = ("localhost", "127.0.0.1", "::1")


def _days(default: int) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    return click.option(
        "--days",
        type=click.IntRange(1, _DAYS_MAX),
        default=default,
        show_default=True,
        help="Days until the certificate expires.",
    )


_folder = click.option(
    "--dir",
    "path",
    type=click.Path(path_type=Path, file_okay=False),
    default=FOLDER,
    show_default=True,
    help="Folder for certificates and keys.",
)


def _find_folder() -> Path:
    """Return the default folder, or a prepared server's folder if only that one exists."""
    machine = Machine(os.environ.get("COORD_ROOT") or "/")
    is_server = os.path.isdir(machine.tls) and not os.path.exists(FOLDER)
    return machine.tls if is_server else Path(FOLDER)


_existing_folder = click.option(
    "--dir",
    "path",
    type=click.Path(path_type=Path, file_okay=False),
    default=_find_folder,
    help=f"Folder for certificates and keys. Default: {FOLDER} if it exists, else "
    f"{Machine().tls} on a prepared server.",
)
_force = click.option("--force", is_flag=True, help="Replace existing files.")


@click.group(name="cert")
def cert() -> None:
    """Create and renew certificates for a cluster and its users.

    \b
    Example, one certificate for three members and one for a user:
        coord cert init
        coord cert issue members --host 10.0.0.1 --host 10.0.0.2 --host 10.0.0.3
        coord cert issue ann --client
    """


@cert.command(name="init")
@_folder
@_days(AUTHORITY_DAYS)
@_force
def init(path: Path, days: int, force: bool) -> None:
    """Create a certificate authority, which signs the other certificates.

    Keep its key, ca.key, secret: whoever has it can create valid certificates. Members and clients
    need only ca.crt.

    \b
    Example:
        coord cert init --dir /etc/coord/certs
    """
    folder = CertificateFolder(path)
    folder.add(AUTHORITY, make_authority(_now(), days), replace=force)
    _print_created(folder, AUTHORITY)


@cert.command(name="issue")
@click.argument("name")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="Host name or IP address of a member or server; may be repeated. localhost is always "
    "included. Default: NAME.",
)
@click.option("--client", is_flag=True, help="Issue a client certificate for the user NAME.")
@click.option(
    "--server", is_flag=True, help="Issue a certificate that only serves a console or a gateway."
)
@_folder
@_days(DAYS)
@_force
def issue(
    name: str,
    hosts: tuple[str, ...],
    client: bool,
    server: bool,
    path: Path,
    days: int,
    force: bool,
) -> None:
    """Issue a certificate signed by the folder's certificate authority.

    By default, issues a member certificate for the given hosts. Members use it to connect to each
    other, and can share one. Anyone who has its key can read and change all data.

    A client certificate (--client) logs in a user. A server certificate (--server) is for a console
    or a gateway. Neither can act as a member. The name `console` implies --server.

    \b
    Example:
        coord cert issue n1 --host 10.0.0.1 --host n1.example.org
        coord cert issue ann --client --days 30
        coord cert issue console --server --host console.example.org
    """
    check_name(name)
    if name == AUTHORITY:
        raise Misuse(
            f"{AUTHORITY!r} is reserved for the certificate authority; choose another name"
        )
    if client and hosts:
        raise Misuse("--client and --host are mutually exclusive: a client certificate has no host")
    if client and server:
        raise Misuse("--client and --server are mutually exclusive: a certificate has one purpose")
    folder = CertificateFolder(path)
    authority = _authority(folder)
    if client:
        pair = issue_client(authority, name, _now(), days)
    else:
        # Scripts from an earlier manual issue the console's certificate without --server.
        issue_for = issue_server if server or name == "console" else issue_member
        pair = issue_for(authority, name, _plain(hosts or (name,)), _now(), days)
    folder.add(name, pair, replace=force)
    _print_created(folder, name)


@cert.command(name="renew")
@click.argument("names", nargs=-1)
@_existing_folder
@click.option(
    "--days",
    type=click.IntRange(1, _DAYS_MAX),
    help="Days until it expires. Default: the same lifetime as before.",
)
def renew(names: tuple[str, ...], path: Path, days: int | None) -> None:
    """Renew certificates.

    Without NAMES, renews the certificates that have less than a third of their lifetime left.

    Without NAMES, certificates signed by another certificate authority are skipped.

    Keys, names and hosts are kept. Renewing an authority does not invalidate what it signed. Copy
    the new files to the members and clients; running members read them without a restart.

    \b
    Example, to run every night:
        coord cert renew
    """
    folder = CertificateFolder(path)
    now = _now()
    if not folder.key_file(AUTHORITY).exists():
        raise Misuse(
            f"{path} has no certificate authority: {folder.key_file(AUTHORITY)} is missing. Run "
            "this command where the certificates were issued, and name their folder with --dir"
        )
    _authority(folder)
    # The authority comes first, because a certificate must not outlive it.
    for name in sorted(names, key=lambda name: name != AUTHORITY) or _due_for_renewal(folder, now):
        old = folder.read(name)
        certificate = read_certificate(old.certificate)
        span = days or max(1, (certificate.ends - certificate.begins).days)
        folder.replace_certificate(name, renewed(_authority(folder), old, now, span))
        _print_created(folder, name)


@cert.command(name="show")
@click.argument("names", nargs=-1)
@_existing_folder
@write_out(Format.TABLE)
def show(names: tuple[str, ...], path: Path, form: Format) -> None:
    """Show the owner, purpose, issuer and expiry of certificates.

    NAMES are certificate names in the folder, or file paths. By default, shows all certificates in
    the folder.

    \b
    Example:
        coord cert show
        coord cert show /etc/coord/tls/n1.crt -w json
    """
    folder = CertificateFolder(path)
    if not names and not path.is_dir():
        raise Misuse(f"{path}: no such folder; `coord cert init` creates one")
    files = [folder.certificate_file(name) for name in folder.names()]
    if names:
        files = [_file_of(name, folder) for name in names]
    certificates = []
    for file in files:
        pem = read_pem(file)
        try:
            certificates.append((file, read_certificate(pem)))
        except Misuse as error:
            raise Misuse(f"{file}: {error}") from None
    _print(certificates, form)


def _print(certificates: Iterable[tuple[Path, Certificate]], form: Format) -> None:
    now = _now()
    columns = ("name", "kind", "hosts", "signed by", "ends", "days left", "file")
    rows = (
        (
            *(
                certificate.name,
                certificate.kind.value,
                ", ".join(certificate.hosts),
                certificate.signed_by,
            ),
            *(_day(certificate.ends), (certificate.ends - now).days, file),
        )
        for file, certificate in certificates
    )
    print_result(
        form,
        (
            {
                "name": certificate.name,
                "kind": certificate.kind.value,
                "hosts": list(certificate.hosts),
                "signedBy": certificate.signed_by,
                "begins": certificate.begins.isoformat(),
                "ends": certificate.ends.isoformat(),
                "file": str(file),
            }
            for file, certificate in certificates
        ),
        (
            f"{certificate.name} {certificate.kind.value} ends {certificate.ends.isoformat()}"
            for _, certificate in certificates
        ),
        Table(columns, rows),
    )


def _due_for_renewal(folder: CertificateFolder, now: datetime) -> list[str]:
    """Return the names of the authority's own certificates that are due for renewal."""
    pems = {name: read_pem(folder.certificate_file(name)) for name in folder.names()}
    certificates = {name: read_certificate(pem) for name, pem in pems.items()}
    for name, pem in pems.items():
        if name != AUTHORITY and not is_signed_by(pem, pems[AUTHORITY]):
            ends = _day(certificates.pop(name).ends)
            click.echo(
                f"{folder.certificate_file(name)} was signed by another authority, and "
                f"expires {ends}"
            )
    ending = [
        name
        for name, certificate in certificates.items()
        if certificate.ends - now < (certificate.ends - certificate.begins) / 3
    ]
    if not ending:
        first = min(certificates.values(), key=lambda certificate: certificate.ends)
        click.echo(f"nothing to renew; the first to expire is {first.name}, {_day(first.ends)}")
    return ending


def _authority(folder: CertificateFolder) -> Any:
    if not folder.certificate_file(AUTHORITY).exists():
        raise Misuse(f"{folder.path} has no certificate authority; `coord cert init` creates one")
    return folder.read(AUTHORITY)


def _plain(hosts: Iterable[str]) -> list[str]:
    """Return the hosts without schemes and ports; report all invalid ones together."""
    plain = []
    faults = []
    for typed in (part for host in hosts for part in host.split(",") if part.strip()):
        try:
            plain.append(plain_host(typed))
        except Misuse as error:
            faults.append(str(error))
    if faults:
        raise Misuse("; ".join(faults))
    return [*plain, *LOOPBACK]


def _file_of(name: str, folder: CertificateFolder) -> Path:
    inside = folder.certificate_file(name)
    return inside if inside.exists() or not Path(name).exists() else Path(name)


def _print_created(folder: CertificateFolder, name: str) -> None:
    file = folder.certificate_file(name)
    certificate = read_certificate(file.read_bytes())
    hosts = f" for {', '.join(certificate.hosts)}" if certificate.hosts else ""
    click.echo(
        f"{file}: {certificate.kind.value} {certificate.name}{hosts}, ends {_day(certificate.ends)}"
    )


def _day(when: datetime) -> str:
    return when.date().isoformat()


def _now() -> datetime:
    return datetime.now(UTC).replace(microsecond=0)
