"""The regular check of a backup that a follower is writing."""

import os

import msgspec

from coord.backup import replay
from coord.backup.archive import Archive
from coord.backup.description import Listing, missing_end
from coord.client.blocking import Client
from coord.errors import NotDone
from coord.protocol.backup_position import CHECK_SUFFIX, PREFIX, BackupCheck, BackupPosition

_TRIES = 3


def check(archive: Archive) -> tuple[Listing, list[str]]:
    """Return what a backup contains, and its faults; errors as for `replay.verify`."""
    listing = archive.listing()
    for _ in range(_TRIES):
        checked, faults = listing, list(dict.fromkeys(replay.verify(archive, listing)))
        # Objects may have expired meanwhile.
        if not faults or set(checked.names) <= set((listing := archive.listing()).names):
            break
    return checked, faults


def check_with_cluster(archive: Archive, client: Client) -> tuple[Listing, list[str]]:
    """Like `check`; only the position in the cluster can show that the newest objects are missing.

    Raises:
        NotDone: the cluster has no position of this backup.
    """
    key = _position_key(archive)
    try:
        position = msgspec.json.decode(client.get(key).kvs[0].value, type=BackupPosition)
    except (IndexError, msgspec.MsgspecError):
        raise NotDone(
            f"no follower has saved this cluster in {archive.place}; check the endpoints, and "
            "write PLACE as the follower does"
        ) from None
    try:
        listing, faults = check(archive)
    except NotDone as error:
        listing, faults = archive.listing(), [str(error)]
    if not listing.reaches(position.cluster, position.unix_ms):
        faults.append(missing_end(position.cluster, position.unix_ms))
    return listing, faults


def publish_check(archive: Archive, client: Client, faults: list[str]) -> None:
    """Store the result of a check in the cluster, for its metrics."""
    result = BackupCheck(client.read_log().unix_ms, len(faults))
    client.put(_position_key(archive) + CHECK_SUFFIX, msgspec.json.encode(result))


def _position_key(archive: Archive) -> bytes:
    return PREFIX + os.fsencode(archive.place)
