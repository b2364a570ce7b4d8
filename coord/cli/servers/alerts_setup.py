"""The steps of `coord server set-up --alerts` besides writing new files."""

import re

import attrs
import click

import coord
from coord.cli.security.alerts_role import alerts_permissions
from coord.cli.security.auth_set_up import logs_in
from coord.cli.security.server_passwords import PREFIX, ServerPasswords
from coord.client.ops import key_bytes
from coord.client.passwords import generate_password
from coord.errors import Misuse, Unavailable
from coord.server_setup import writer
from coord.server_setup.layout import ALERTS, ALERTS_ACCOUNT, Machine
from coord.server_setup.plan import ALERTS_UNIT, Entry, Server, alerts_environment, receivers_line
from coord.server_setup.services import systemctl
lazy from coord.workers.alerts.receivers.urls import create_receiver


def check_receivers(urls: tuple[str, ...]) -> None:
    """Raise Misuse for a URL that `coord alerts` would reject."""
    if urls:
        for url in urls:
            create_receiver(url)


def changed_receivers(machine: Machine, wanted: Server) -> list[Entry]:
    """Return the environment file with new receivers, if they differ. Its other lines are kept."""
    entry = alerts_environment(machine, wanted)
    if not (wanted.alerts and entry.path.exists()):
        return []
    content = entry.path.read_bytes()
    line = receivers_line(wanted.alerts)
    if line in content.splitlines(keepends=True):
        return []
    return [
        attrs.evolve(entry, content=line + re.sub(rb"(?m)^COORD_ALERTS_TO=.*\n?", b"", content))
    ]


def apply_alerts(machine: Machine, wanted: Server) -> None:
    """Let the service read its connection file, and restart it if its receivers have changed."""
    if wanted.alerts:
        writer.give_to_account(machine, machine.connection(ALERTS), ALERTS_ACCOUNT)
    for entry in changed_receivers(machine, wanted):
        writer.put(machine, entry)
        systemctl(machine, "try-restart", ALERTS_UNIT)


def with_alerts_user(machine: Machine, wanted: Server) -> Server:
    """Add the user `alerts` to a cluster that an older release has set up, if it is needed.

    Raises:
        Misuse: the cluster has an unrelated user of that name.
    """
    if not wanted.alerts or ALERTS in wanted.passwords:
        return wanted
    server = ServerPasswords(machine)
    try:
        with server.connect("root", wanted.passwords["root"]) as root:
            password = _find_or_add_user(server, root, machine.space or wanted.space)
    except Unavailable:
        # Not an error, because Compose starts the member only after this command has succeeded.
        click.echo("coord: warning: alerts are off; repeat this while the member runs", err=True)
        return attrs.evolve(wanted, alerts=())
    return attrs.evolve(wanted, passwords={**wanted.passwords, ALERTS: password})


def _find_or_add_user(server: ServerPasswords, root: coord.Client, space: str) -> str:
    """Return the user's password, which another server may already have published."""
    if any(user.name == ALERTS for user in root.auth.users()):
        published = {kv.key: kv.value for kv in root.get(PREFIX, prefix=True).kvs}
        for password in server.candidates(ALERTS, published):
            if logs_in(server.connect, ALERTS, password):
                return password
        raise Misuse(
            f"the cluster already has a user named {ALERTS}, whose password is not known here; "
            "remove that user, and repeat this command"
        )
    if all(role.name != ALERTS for role in root.auth.roles()):
        root.auth.add_role(ALERTS, alerts_permissions(key_bytes(space)))
    password = generate_password()
    server.publish(root, {ALERTS: password})  # first, so that an interrupted run can be repeated
    root.auth.add_user(ALERTS, password, [ALERTS])
    return password
