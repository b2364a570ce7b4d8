"""`coord status`: show the state of every member."""

from typing import Any

import click
from click.core import ParameterSource

import coord
from coord.cli.connection import with_client
from coord.cli.output import Format, Table, print_result, write_out
from coord.doctor.catching_up import catch_up_text
from coord.doctor.clusters import foreigners, own_cluster
from coord.doctor.links import Links
from coord.errors import CoordError
from coord.process.exit_codes import ExitCode
from coord.protocol.member_warnings import member_warnings
from coord.protocol.requests import StatusReply

_COLUMNS = (
    "endpoint", "name", "id", "role", "leader", "term", "revision", "commit", "applied",
    "keys", "leases", "watches", "alarms", "version",
)  # fmt: skip


@click.command(name="status")
@write_out(Format.TABLE)
@with_client
def status(client: coord.Client, form: Format) -> int:
    """Show the state that each member reports.

    All members are shown, not only those in --endpoints. If a member does not answer within two
    seconds (or --timeout), it is shown as silent, and the exit code is 4. For a member that is
    catching up, the progress and the time left follow on standard error.

    \b
    Example:
        coord status
        coord status -w json
    """
    context = click.get_current_context()
    is_chosen = context.get_parameter_source("timeout_ms") is not ParameterSource.DEFAULT
    answers = client.statuses(timeout=context.params["timeout_ms"] / 1000 if is_chosen else None)
    print_result(
        form,
        (_as_json(endpoint, answer) for endpoint, answer in sorted(answers.items())),
        lambda: (", ".join(_row(endpoint, answer)) for endpoint, answer in _sorted(answers)),
        lambda: Table(_COLUMNS, (_row(endpoint, answer) for endpoint, answer in _sorted(answers))),
    )
    replies = {at: answer for at, answer in answers.items() if isinstance(answer, StatusReply)}
    for foreigner in foreigners(replies):
        click.echo(str(foreigner), err=True)
    links = Links([reply for reply in replies.values() if reply.cluster == own_cluster(replies)])
    nodes = {member.client: member.node for member in links.members.values() if member.client}
    for endpoint, answer in _sorted(answers):
        if isinstance(answer, CoordError) and endpoint in nodes:
            description = links.describe(nodes[endpoint])
            click.echo(f"{endpoint} cannot be reached from here: {description}", err=True)
    for reply in replies.values():
        if reply.catch_up is not None:
            click.echo(f"{reply.name} {catch_up_text(reply.catch_up)}", err=True)
        for warning in member_warnings(reply):
            click.echo(f"warning: {reply.name} {warning}", err=True)
    members = {member.name: member for reply in replies.values() for member in reply.members}
    asked = {reply.name for reply in replies.values()}
    for name, member in sorted(members.items()):
        if name not in asked and member.client not in answers:
            description = f"{name} is a member, but its client address is unknown"
            click.echo(f"{description}; see coord member list", err=True)
    silent = any(isinstance(answer, CoordError) for answer in answers.values())
    return ExitCode.UNAVAILABLE if silent else ExitCode.OK


def _sorted(
    answers: dict[str, StatusReply | CoordError],
) -> list[tuple[str, StatusReply | CoordError]]:
    return sorted(answers.items())


def _row(endpoint: str, answer: StatusReply | CoordError) -> tuple[str, ...]:
    if isinstance(answer, CoordError):
        return (endpoint, str(answer), *[""] * (len(_COLUMNS) - 2))
    names = {member.node: member.name for member in answer.members}
    return (
        endpoint,
        answer.name,
        f"{answer.node:x}",
        answer.role,
        names.get(answer.leader, "nobody"),
        str(answer.term),
        str(answer.revision),
        str(answer.commit_index),
        str(answer.applied_index),
        str(answer.keys),
        str(answer.leases),
        str(answer.watches),
        " ".join(answer.alarms),
        answer.version,
    )


def _as_json(endpoint: str, answer: StatusReply | CoordError) -> dict[str, Any]:
    if isinstance(answer, CoordError):
        return {"Endpoint": endpoint, "Error": str(answer)}
    return {
        "Endpoint": endpoint,
        "Status": {
            "header": {
                "cluster_id": answer.cluster,
                "member_id": answer.node,
                "revision": answer.revision,
                "raft_term": answer.term,
            },
            "version": answer.version,
            "name": answer.name,
            "role": answer.role,
            "leader": answer.leader,
            "raftTerm": answer.term,
            "raftIndex": answer.commit_index,
            "raftAppliedIndex": answer.applied_index,
            "compactRevision": answer.compact_revision,
            "keys": answer.keys,
            "leases": answer.leases,
            "watches": answer.watches,
            "clusterTimeMs": answer.cluster_time_ms,
            "errors": list(answer.alarms),
            "members": [
                {
                    "ID": member.node,
                    "name": member.name,
                    "peerURLs": [member.peer],
                    "clientURLs": [member.client],
                    "isLearner": not member.voter,
                }
                for member in answer.members
            ],
            **(_machine(answer) if answer.unix_ms else {}),
        },
    }


def _machine(answer: StatusReply) -> dict[str, Any]:
    """Return the fields that members of older versions do not report."""
    machine = answer.machine
    catch_up = answer.catch_up
    return {
        "unixMs": answer.unix_ms,
        "appliedTimeMs": answer.applied_time_ms,
        "installsSnapshot": answer.installs_snapshot,
        "catchUp": None
        if catch_up is None
        else {
            "doneEntries": catch_up.done_entries,
            "leftEntries": catch_up.left_entries,
            "leftMs": catch_up.left_ms,
        },
        "diskFreeBytes": answer.disk_free_bytes,
        "diskReserveBytes": answer.disk_reserve_bytes,
        "diskShrinksBytesPerS": answer.disk_shrinks_bytes_s,
        "syncMs": answer.sync_ms,
        "shortOfSpace": list(answer.short_of_space),
        "callers": [
            {
                "name": caller.name,
                "peerURLs": [caller.peer] if caller.peer else [],
                "clusterID": caller.cluster,
                "answer": caller.answer,
                "isRefused": caller.is_refused,
                "sinceMs": caller.since_ms,
                "agoMs": caller.ago_ms,
            }
            for caller in answer.callers
        ],
        "standingMs": answer.standing_ms,
        "dataDir": machine.data_dir,
        "slowDiskMs": machine.slow_disk_ms,
        "filesOpen": machine.files_open,
        "filesMax": machine.files_max,
        "memoryBytes": machine.memory_bytes,
        "memoryLeftBytes": machine.memory_left_bytes,
        "memoryLimitBytes": machine.memory_limit_bytes,
        "dataBytes": machine.data_bytes,
        "dataLimitBytes": machine.data_limit_bytes,
        "memoryAlarm": machine.memory_alarm,
        "storeBytes": machine.store_bytes,
        "keysGrowBytesPerS": machine.keys_grow_bytes_s,
        "unpackedKeys": machine.unpacked_keys,
        "troubles": [{"kind": kind, "sinceMs": ms} for kind, ms in machine.troubles],
        "peers": [
            {
                "ID": peer.node,
                "silentMs": peer.silent_ms,
                "connected": peer.connected,
                "sinceMs": peer.since_ms,
                "fault": peer.fault,
                "roundTripMs": peer.round_trip_ms,
                "resentShare": peer.resent_share,
                "ending": peer.ending,
            }
            for peer in answer.peers
        ],
    }
