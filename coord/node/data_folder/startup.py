"""Reads the identity of a data folder, and creates it at the first start."""

import shlex
from collections.abc import Mapping

from coord.errors import Corruption, Misuse
from coord.node.data_folder.repairs import replace_text
from coord.node.data_folder.rescue import check_not_rescued
from coord.protocol.ids import ClusterId, NodeId
from coord.raft.messages import Member
from coord.wal.disk import Disk
from coord.wal.identity import IDENTITY_NAME, Identity, read_identity
from coord.wal.origin import ORIGIN_NAME, SEED_NAME, Origin, read_origin, write_origin
from coord.wal.wal import is_log_file
from coord.wal.watermark import WATERMARK_NAME


def take_folder(
    disk: Disk, name: str, token: str, derived: Identity | None, first_members: Mapping[str, str]
) -> Origin:
    """Lock a folder and return its identity; a new folder gets a random member number.

    Args:
        disk: the folder, which stays locked.
        name: name of the member to start.
        token: the cluster token.
        derived: the numbers derived from names, as used by version 0.1.0; None if the initial
            members are unknown.
        first_members: their peer addresses by name.

    Returns:
        Its durable origin. `cluster` 0: it does not belong to a cluster yet.

    Raises:
        Unavailable: another process uses it.
        Misuse: it belongs to another member, or to one that must not return.
        Corruption: it is damaged, or its log is missing.
    """
    disk.lock()
    origin = read_origin(disk)
    stored = read_identity(disk)
    check_not_rescued(disk, origin)
    if origin is None:
        if SEED_NAME in disk.list():
            raise Misuse("the restore into this data folder did not finish: run it again")
        if not any(map(is_log_file, disk.list())):
            origin = Origin(disk.token(), name, token)
        elif WATERMARK_NAME in disk.list() and (stored is None or stored[0] != derived):
            raise Corruption(f"{ORIGIN_NAME}: missing")  # version 0.1.0 wrote neither file
        else:
            origin = _origin_of_old(stored, name, token, derived, first_members)
        write_origin(disk, origin)
        return origin
    if stored is not None and stored[0] != identity_of(origin):
        raise Corruption(f"{ORIGIN_NAME} and {IDENTITY_NAME}: come from different data folders")
    if (origin.name, origin.token) != (name, token):
        # The token must not be readable here, because it admits members to the cluster.
        first = [f"--name {shlex.quote(origin.name)}"] if origin.name != name else []
        if origin.token != token:
            first.append("the --cluster-token of its first start")
        raise Misuse(
            f"this data folder belongs to member {origin.name!r}: start it with "
            f"{' and '.join(first)}, or use another --data-dir"
        )
    if origin.ended:
        raise Misuse(origin.ended)
    if origin.is_ready and stored is None:
        raise Corruption(
            f"{IDENTITY_NAME}: missing, though {ORIGIN_NAME} says that there was a log"
        )
    return origin


def _origin_of_old(
    stored: tuple[Identity, int] | None,
    name: str,
    token: str,
    derived: Identity | None,
    first_members: Mapping[str, str],
) -> Origin:
    """Return the origin for a folder of version 0.1.0, which has none."""
    if derived is None or (stored is not None and stored[0] != derived):
        raise Misuse(
            f"this data folder has no file {ORIGIN_NAME}. If it was created by version 0.1.0, "
            "start it once more with its original --initial-cluster, --name and --cluster-token. "
            f"If the file was lost, {replace_text(name)}; without other members, see "
            "`coord snapshot restore --help`"
        )
    members = tuple(
        Member(0, member_name, address) for member_name, address in sorted(first_members.items())
    )
    return Origin(
        node=derived.node,
        name=name,
        token=token,
        cluster=derived.cluster,
        is_founder=True,
        members=members,
        is_ready=stored is not None,
        is_derived=True,
    )


def identity_of(origin: Origin) -> Identity:
    """Return the identity stored in the log files."""
    return Identity(ClusterId(origin.cluster), NodeId(origin.node))
