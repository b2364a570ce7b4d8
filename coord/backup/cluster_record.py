"""Stores a backup's declaration and progress in the cluster, for monitoring.

coord.protocol.backup_position has the keys. All calls need the role root, and raise what the
client raises.

Every 15 seconds the follower writes its position to the key `coord-backup/PLACE#ID`. The id is the
name of an empty `.id` file in the backup. A folder keeps its ID when you move it to another
machine. If followers write to both a copy and its original, the copy gets a new ID. A full cluster
may reject the position update. The backup then continues, but is reported as out of date.
"""

import os
import secrets
import socket
import time

import msgspec

from coord.backup.archive import Archive, place_of, without_credentials
from coord.backup.catalog import ObjectName
from coord.backup.description import Listing
from coord.client.blocking import Client
from coord.errors import NotDone
from coord.protocol.backup_position import (
    CHECK_SUFFIX,
    PREFIX,
    BackupCheck,
    BackupDeclaration,
    BackupPosition,
    Site,
    values_of,
)
from coord.protocol.requests import DeleteRange, Put

_FAILURE_CHARACTERS = 500


def declare(client: Client, place: str, *, member: str = "", failure: str = "") -> None:
    """Register a backup of this machine for monitoring, without opening its storage.

    Args:
        client: of the cluster.
        place: the folder or URL.
        member: the name of this machine's member, if it is a prepared server.
        failure: why its follower cannot save. If empty, an earlier failure stays recorded.
    """
    site = Site(socket.gethostname(), member)
    key = _declaration_key(place_of(place), site)
    before = values_of(BackupDeclaration, client.get(key).kvs).get(key)
    if before is None or failure:
        since_ms = before.declared_unix_ms if before else client.read_log().unix_ms
        text = without_credentials(failure).encode(errors="replace").decode()
        value = BackupDeclaration(since_ms, site, text[:_FAILURE_CHARACTERS])
        client.put(key, msgspec.json.encode(value))


def wait_until_saved(client: Client, place: str, *, member: str = "", timeout_ms: float) -> None:
    """Wait until this machine's follower has saved since `declare`.

    Raises:
        NotDone: it has reported an error meanwhile, or the time is over. It stays declared.
    """
    place = place_of(place)
    until_s = time.monotonic() + timeout_ms / 1000
    key = _declaration_key(place, Site(socket.gethostname(), member))
    reply = client.get(key)
    kvs = reply.kvs
    with client.watch(key, start_revision=reply.revision + 1) as changes:
        while declared := values_of(BackupDeclaration, kvs).get(key):
            left_ms = 1000 * (until_s - time.monotonic())
            # An earlier failure may have been fixed just now.
            if left_ms <= 0 or (declared.failure and kvs[0].mod_revision > reply.revision):
                why = declared.failure or f"no progress within {timeout_ms / 1000:.0f} s"
                raise NotDone(f"the backup in {place} is not saving any data: {why}")
            changes.take(timeout=left_ms / 1000)
            kvs = client.get(key).kvs


def position_key(place: str, backup_id: str) -> bytes:
    """Return the key of a backup's position; without an id, that of followers before 0.7.0."""
    return PREFIX + os.fsencode(f"{place}#{backup_id}" if backup_id else place)


class ClusterRecord:
    """Gives a backup its id, and keeps its position in the cluster; for a follower."""

    def __init__(self, client: Client, archive: Archive, member: str = "") -> None:
        self._client = client
        self._archive = archive
        self._site = Site(socket.gethostname(), member)
        self._place_key = position_key(archive.place, "")
        self._positions: dict[bytes, BackupPosition] = {}  # of all backups with this path or URL
        self._declarations: dict[bytes, BackupDeclaration] = {}
        self._checks: dict[bytes, BackupCheck] = {}
        self._key = b""
        self._replaced: set[bytes] = set()  # deleted with the next position

    def read(self) -> None:
        """Read the cluster's records. Call this before listing the backup, which is then newer."""
        kvs = self._client.get(self._place_key + b"#", prefix=True).kvs
        self._positions = values_of(BackupPosition, kvs)
        self._declarations = values_of(BackupDeclaration, kvs)
        self._checks = values_of(BackupCheck, kvs)

    @property
    def verified_unix_ms(self) -> int:
        """When the last published check ended; 0 if it has failed, or if there is none."""
        check = self._checks.get(self._key + CHECK_SUFFIX)
        return 0 if check is None or check.faults else check.checked_unix_ms

    def identify(self, listing: Listing, cluster: int) -> None:
        """Adopt the backup's ID from a listing made after `read`, or store a new ID.

        Also collect the records that this backup supersedes. The next `publish` deletes them.
        """
        archive = self._archive
        backup_id = listing.backup_id
        is_new = not backup_id or self._is_copy(listing)
        if is_new:
            archive.replace_ids(listing.ids, backup_id := secrets.token_hex(8))
        key = position_key(archive.place, backup_id)
        if key == self._key:
            return
        self._key = key
        self._replaced.add(self._place_key)
        if not is_new:  # followers that began at the same time have each stored one
            self._replaced.update(
                position_key(archive.place, archive_id) for archive_id in listing.ids
            )
        # A path or URL has one backup at a time. A backup that is still active on another machine
        # writes its record again.
        for other, position in self._positions.items():
            is_here = archive.is_remote or position.site.is_same(self._site)
            is_of_member = bool(self._site.member) and position.site.member == self._site.member
            is_of_other_cluster = position.cluster != cluster and not position.site.member
            if is_of_member or (is_new and (is_here or is_of_other_cluster)):
                self._replaced.add(other)
        # A container has another host name after each start.
        self._replaced.update(
            key for key, declaration in self._declarations.items() if not declaration.site.member
        )
        self._replaced.discard(key)

    def _is_copy(self, listing: Listing) -> bool:
        """Whether another machine has saved more under this id than the folder has."""
        position = self._positions.get(position_key(self._archive.place, listing.backup_id))
        if position is None or self._archive.is_remote or position.site.is_same(self._site):
            return False
        return not listing.reaches(position.cluster, position.unix_ms)

    def publish(self, end: ObjectName, retention_ms: int, pruned_unix_ms: int) -> None:
        """Tell the members how far the backup has got, and whether it was shortened."""
        before = self._positions.get(self._key)
        since_ms = before.since_unix_ms if before and before.cluster == end.cluster else end.unix_ms
        site = Site() if self._archive.is_remote else self._site
        pruned_unix_ms = max(pruned_unix_ms, before.pruned_unix_ms if before else 0)
        if 0 < retention_ms <= end.unix_ms - pruned_unix_ms:
            pruned_unix_ms = 0  # the deleted points would have expired by now
        position = BackupPosition(
            end.cluster, end.last, end.unix_ms, since_ms, site, pruned_unix_ms
        )
        gone = {_declaration_key(self._archive.place, self._site)}
        gone.update(key + suffix for key in self._replaced for suffix in (b"", CHECK_SUFFIX))
        put = Put(self._key, msgspec.json.encode(position))
        self._client.txn(success=[put, *map(DeleteRange, sorted(gone))])
        self._positions[self._key], self._replaced = position, set()


def _declaration_key(place: str, site: Site) -> bytes:
    return PREFIX + os.fsencode(f"{place}#declared@{site.name}")
