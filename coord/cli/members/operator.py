"""What the commands for the member on this machine share: its name, connections and waits."""

import functools
import os
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Any

import attrs
import click

import coord
from coord.cli.access import access
from coord.cli.arguments import SECONDS
from coord.cli.connection import cluster_options
from coord.cli.members.local_member import LocalMember
from coord.cli.nodes.member_access import access_to_members
from coord.cli.servers.machine_options import root_option
from coord.client.config.connection import Connection
from coord.client.config.credentials import Access
from coord.client.config.settings import endpoints_from, names_cluster
from coord.config import MEMBER_NAME, NodeConfig
from coord.errors import CoordError, ErrorCode, Misuse, Refused, Unavailable
from coord.server_setup.layout import Machine
from coord.server_setup.services import systemctl, systemctl_of

ASK_MS = 2_000  # for members that may be down
_PAUSE_S = 0.2

wait_option = click.option(
    "--wait", "wait_ms", type=SECONDS, default="60", show_default=True,
    help="How long to wait until the member has caught up, in seconds.",
)  # fmt: skip


@attrs.frozen
class Operator:
    """Who runs a command for the member on this machine, and how they reach its cluster."""

    member: LocalMember
    connection: Connection
    timeout_ms: int

    @property
    def addresses(self) -> tuple[str, ...]:
        """The client addresses that the options, the variables or the machine name."""
        named = self.connection.endpoints
        return endpoints_from(named, {}) if names_cluster(named) else ()

    @property
    def logs_in(self) -> bool:
        """Whether they have named a user or a token."""
        return bool(self.connection.user or self.connection.token)

    def connect(self, config: NodeConfig, *addresses: str, **other: Any) -> coord.Client:
        """Connect to `addresses`, else to the cluster; `other` replaces parts of the log-in."""
        access_options = self.connection.access
        if (
            not (access_options["cacert"] or access_options["cert"])
            and access_options["verify"] is not False
        ):
            access_options = Access(**{**access_options, **access_to_members(config)})
        named = addresses or self.addresses or (config.advertise_client,)
        reached = [config.client_tls.reached(address) for address in named]
        return coord.connect(reached, timeout=self.timeout_ms / 1000, **{**access_options, **other})

    def refuse_plain(self, config: NodeConfig, *addresses: str) -> None:
        """Refuse a member without TLS in a cluster that has it at these or the usual addresses."""
        is_tls = any(address.startswith("tls://") for address in (*self.addresses, *addresses))
        if is_tls and not (config.client_tls.is_on or config.peer_tls.is_on):
            raise Misuse(
                f"the cluster uses TLS, but {self.member.file} specifies no certificate. "
                "Copy another member's settings and certificates here, or use `coord member "
                "invite`"
            )

    def service(self, *verb: str) -> None:
        """Start, stop or otherwise change the member's service."""
        systemctl(self.member.machine, *verb, self.member.unit)

    def wait(self, config: NodeConfig, wait_ms: int, *final: ErrorCode) -> None:
        """Wait until the member has caught up; see `wait_for_member`."""
        with self.connect(config, config.advertise_client) as client:
            hopeless = () if self.logs_in else (ErrorCode.LOG_IN_NEEDED,)
            wait_for_member(client, config, wait_ms, (*final, *hopeless))


def as_operator(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that name the member and the cluster, and pass an Operator first."""

    @click.option(
        "--config", "settings_file", metavar="FILE", type=click.Path(path_type=Path),
        help="The member's settings, /etc/coord/NAME.toml. Default: the only such file.",
    )  # fmt: skip
    @root_option
    @cluster_options
    @functools.wraps(command)
    def run(
        machine: Machine,
        settings_file: Path | None,
        endpoints: str | None,
        timeout_ms: int,
        **options: Any,
    ) -> Any:
        member = _member_of(machine, settings_file)
        if not names_cluster(endpoints) and member.is_prepared:
            endpoints = str(member.machine.connection("root"))
        connection = Connection.of(endpoints, access(), os.environ)
        return command(Operator(member, connection, timeout_ms), **options)

    return run


def check_services(machine: Machine) -> None:
    """Refuse to begin a procedure whose steps this user cannot run on this machine."""
    if machine.is_real and os.geteuid() != 0:
        raise click.UsageError("run this command as root")
    if systemctl_of(machine) is None:
        where = (
            "systemd is not running on this machine"
            if machine.is_real
            else f"{machine.root}/bin has no systemctl"
        )
        raise Misuse(f"the command uses systemctl to start and stop services; {where}")


def wait_for_member(
    client: coord.Client, config: NodeConfig, wait_ms: int, final: Collection[ErrorCode] = ()
) -> None:
    """Wait until a member answers with the newest data, and votes unless it is a permanent learner.

    Errors are waited out, also refused log-ins: a member that catches up learns of its users late.

    Raises:
        Unavailable: it does not do so in time. Its service goes on.
        CoordError: with one of the codes in `final`.
    """
    why = ""
    for _ in attempts(wait_ms):
        try:
            if not (why := _what_it_lacks(client, config)):
                click.echo(f"{config.name} serves at {config.advertise_client}")
                return
        except CoordError as error:
            if error.code in final:
                raise
            why = str(error)
    raise Unavailable(
        f"{config.name} was started, but is not ready yet: {why}; see journalctl -u "
        f"coord@{config.name}"
    )


def attempts(wait_ms: int) -> Iterator[None]:
    """Yield at once, and then after short pauses until the time is over."""
    until_s = time.monotonic() + wait_ms / 1000
    yield
    while time.monotonic() < until_s:
        time.sleep(_PAUSE_S)
        yield


def replace_stopped(client: coord.Client, name: str, peer: str) -> None:
    """Replace a member that has just stopped, which the leader takes a moment to notice."""
    for _ in attempts(3 * ASK_MS):
        try:
            client.replace_member(name, peer)
        except Refused as error:
            if error.code is not ErrorCode.MEMBER_IS_ALIVE:
                raise
            refusal = error
        else:
            return
    raise refusal


def _what_it_lacks(client: coord.Client, config: NodeConfig) -> str:
    at = config.advertise_client
    try:
        client.get("health", endpoint=at, timeout=ASK_MS / 1000)
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:  # that also takes a current member
            raise
    status = client.status(at, timeout=ASK_MS / 1000)
    if status.alarms:
        return ", ".join(status.alarms)
    if any(member.voter and member.node == status.node for member in status.members):
        return ""
    listed = client.members(timeout=ASK_MS / 1000).members
    return (
        ""
        if any(e.observer and e.node == status.node for e in listed)
        else "it is not a voting member"
    )


def _member_of(machine: Machine, settings_file: Path | None) -> LocalMember:
    if settings_file is None:
        if (name := machine.member_name()) is None:
            raise Misuse(
                f"{machine.etc} contains no member settings file; specify one with --config"
            )
        return LocalMember(machine, name)
    file = Path(os.path.abspath(settings_file))
    member = LocalMember(Machine(file.parent.parent.parent), file.stem)
    if member.file != file or not MEMBER_NAME.fullmatch(member.name):
        raise click.UsageError(f"--config {settings_file}: it must be /etc/coord/NAME.toml")
    return member
