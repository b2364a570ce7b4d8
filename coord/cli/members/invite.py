"""`coord member invite`: packs what a new machine needs, and lets the cluster expect it."""

from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import click
from msgspec.structs import replace

import coord
from coord.certificates.certificate import is_signed_by
from coord.certificates.folder import AUTHORITY, CertificateFolder, read_pem
from coord.certificates.hosts import plain_host
from coord.certificates.issuer import Pair, issue_client, issue_member
from coord.cli.arguments import SECONDS
from coord.cli.members import invitation
from coord.cli.members.invitation import JoinBundle
from coord.cli.members.local_member import LocalMember, file_options, port_of, settings_for_host
from coord.cli.members.operator import (
    Operator,
    as_operator,
    replace_stopped,
)
from coord.cli.members.service import note_members
from coord.cli.output import Format, print_result, write_out
from coord.cli.security.cert import DAYS, FOLDER, LOOPBACK
from coord.config import MEMBER_NAME, NodeConfig
from coord.durations import span_text
from coord.errors import Misuse
from coord.server_setup.layout import Machine

_DAY_MS = 86_400_000


@click.command(name="invite")
@click.argument("name")
@click.argument("address", metavar="HOST[:PORT]")
@click.option(
    "--replace", "is_lost", is_flag=True, help="Replace the member NAME, whose machine is lost."
)
@click.option(
    "--move", "has_moved", is_flag=True,
    help="Move the stopped member NAME. Copy its data folder to HOST first.",
)  # fmt: skip
@click.option(
    "--expires", "ttl_ms", type=SECONDS, default="1h", show_default=True,
    help="How long the invitation is valid, such as 10m.",
)  # fmt: skip
@click.option(
    "--certs", metavar="FOLDER", type=click.Path(path_type=Path, file_okay=False, exists=True),
    help=f"Folder created by `coord cert init`. Default: {Machine().tls}, otherwise {FOLDER}.",
)  # fmt: skip
@write_out()
@as_operator
def invite(
    operator: Operator,
    name: str,
    address: str,
    is_lost: bool,
    has_moved: bool,
    ttl_ms: int,
    certs: Path | None,
    form: Format,
) -> None:
    """Invite a machine to join the cluster.

    Allows the machine HOST to become the member NAME, and prints the command to run there.

    Run this on an existing member, as the cluster's root user. The new machine gets its own
    certificate and a copy of this member's settings. It uses the same ports, unless you give a
    different peer port as PORT.

    An invitation can be used once. Keep it secret until then, because it gives access to all data.
    Inviting NAME again or running `coord member remove NAME` revokes the invitation.

    \b
    Example:
        coord member invite n2 10.0.0.2
        coord member invite n2 10.0.0.9 --replace
    """
    member = operator.member
    config = operator.member.config()
    if is_lost and has_moved:
        raise click.UsageError("--replace and --move are mutually exclusive")
    if not MEMBER_NAME.fullmatch(name) or name.startswith("worker-"):
        raise click.UsageError(
            f"invalid name {name!r}: use only letters, digits and . _ -, and do not start "
            "with worker-"
        )
    authority = partial(_authority, member.machine, certs)
    parcel = _parcel(member, config, name, address, authority)
    with operator.connect(config) as client:
        invitation.sweep(client)
        if is_lost:
            replace_stopped(client, name, parcel.peer)
        elif has_moved:
            client.move_member(name, parcel.peer)
        else:
            _expect(client, name, parcel.peer)
        others = [
            other_member
            for other_member in client.members().members
            if other_member.node and other_member.name != name
        ]
        parcel = replace(
            parcel,
            join=tuple(other_member.peer for other_member in others),
            others=tuple(other_member.client for other_member in others if other_member.client),
            brings_data=has_moved,
        )

        def log_in(user: str, password: str) -> coord.Client:
            own = {"user": user, "password": password, "token": None}
            return operator.connect(config, config.advertise_client, **own)

        def certify(holder: str) -> Pair:
            return issue_client(authority(), holder, _now(), ttl_ms // _DAY_MS + 1)

        needs_certificate = config.client_tls.requires_certificates
        new_invitation = invitation.deposit(
            client, parcel, ttl_ms, log_in, certify if needs_certificate else None
        )
    newcomer = parcel.settings.get("advertise-client", parcel.settings["listen-client"])
    note_members(member, [config.advertise_client, *parcel.others, newcomer])

    def print_text() -> None:
        click.echo(
            f"run this as root on {plain_host(address)}, within {span_text(ttl_ms)}:", err=True
        )
        click.echo(f"coord member join {new_invitation.text}")

    print_result(
        form, {"name": name, "invitation": new_invitation.text, "expiresInMs": ttl_ms}, print_text
    )


def _parcel(
    member: LocalMember, config: NodeConfig, name: str, address: str, authority: Callable[[], Pair]
) -> JoinBundle:
    """Return what the new machine gets, as far as this one knows it without the cluster."""
    host = plain_host(address)
    own_port = port_of(config.advertise_peer)
    settings = settings_for_host(member.settings(), host, (port_of(address) or own_port) - own_port)
    paths = {key: _from_root(member.machine, settings[key]) for key in file_options(settings)}
    peer = config.peer_tls.reached(settings.get("advertise-peer", settings["listen-peer"]))
    parcel = JoinBundle(name=name, peer=peer, join=(), others=(), settings=settings | paths)
    if member.is_prepared:
        pair = authority()
        passwords = member.machine.passwords()
        parcel = replace(
            parcel, authority=(pair.certificate, pair.key), passwords=passwords, space=member.space
        )
    files = {}
    for port in ("", "peer-"):
        if trusted := settings.get(f"{port}trusted-ca-file"):
            files[paths[f"{port}trusted-ca-file"]] = read_pem(Path(trusted))
        if (own := settings.get(f"{port}cert-file")) and paths[f"{port}cert-file"] not in files:
            if not is_signed_by(read_pem(Path(own)), authority().certificate):
                raise Misuse(
                    f"cannot issue a certificate for {name}: {own} was signed by another "
                    "authority. Pass that authority's folder with --certs, or copy a "
                    "certificate to the new machine and use `coord member start`"
                )
            issued_pair = issue_member(authority(), name, (host, *LOOPBACK), _now(), DAYS)
            files[paths[f"{port}key-file"]] = issued_pair.key
            # Both may be in one file.
            before = files.get(paths[f"{port}cert-file"], b"")
            files[paths[f"{port}cert-file"]] = issued_pair.certificate + before
    return replace(parcel, files=files)


def _authority(machine: Machine, certs: Path | None) -> Pair:
    for path in [certs] if certs else [machine.tls, Path(FOLDER)]:
        if (folder := CertificateFolder(path)).key_file(AUTHORITY).exists():
            return folder.read(AUTHORITY)
    raise Misuse(
        "cannot issue a certificate, because there is no ca.key; pass its folder with --certs"
    )


def _from_root(machine: Machine, path: str) -> str:
    if not (whole := Path("/", path)).is_relative_to(machine.root):
        raise Misuse(f"the settings refer to {path}, which is not under {machine.root}")
    return str(whole.relative_to(machine.root))


def _expect(client: coord.Client, name: str, peer: str) -> None:
    if any(
        other_member.name == name and other_member.node for other_member in client.members().members
    ):
        raise Misuse(f"{name} is already a member; choose another name, or add --replace or --move")
    client.add_member(name, peer)


def _now() -> datetime:
    return datetime.now(UTC).replace(microsecond=0)
