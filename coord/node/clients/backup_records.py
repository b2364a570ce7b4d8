"""Joins the keys of coord.protocol.backup_position into one status for each backup. No I/O."""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from coord.protocol.backup_position import (
    CHECK_SUFFIX,
    PREFIX,
    BackupCheck,
    BackupDeclaration,
    BackupPosition,
    Site,
    values_of,
)
from coord.protocol.model import KeyValue
from coord.protocol.requests import BackupStatus


def backups_of(
    kvs: Sequence[KeyValue], members: Collection[str], started_unix_ms: int
) -> list[tuple[BackupStatus, BackupPosition | None]]:
    """Return the active backups, each with its position if it has saved anything.

    Args:
        kvs: the keys of positions, checks and declarations.
        members: the members' names. A server's backup is active while that server is a member.
        started_unix_ms: the start time to assume for a backup that records none.
    """

    def is_active(site: Site) -> bool:
        return not site.member or site.member in members

    checks = values_of(BackupCheck, kvs)
    backups: list[tuple[BackupStatus, BackupPosition | None]] = []
    for key, position in values_of(BackupPosition, kvs).items():
        check = checks.get(key + CHECK_SUFFIX, BackupCheck(0, 0))
        since_ms = position.since_unix_ms
        status = BackupStatus(
            keys=(key,),
            place=_location_in(key.rpartition(b"#")[0] if since_ms else key),
            host=position.site.name,
            since_unix_ms=since_ms or check.checked_unix_ms or started_unix_ms,
            saved_unix_ms=position.unix_ms,
            checked_unix_ms=check.checked_unix_ms,
            faults=check.faults,
            pruned_unix_ms=position.pruned_unix_ms,
        )
        if is_active(position.site):
            backups.append((status, position))
    # Merge each declaration into the backup that it declares, or list it as having saved nothing.
    for key, declaration in values_of(BackupDeclaration, kvs).items():
        if not is_active(declaration.site):
            continue
        place = _location_in(key.rpartition(b"#")[0])
        for index, (status, saved_position) in enumerate(backups):
            is_same_storage = saved_position and (
                "://" in place or saved_position.site.is_same(declaration.site)
            )
            if status.place == place and is_same_storage:
                failure = declaration.failure or status.failure
                backups[index] = (
                    replace(status, keys=(*status.keys, key), failure=failure),
                    saved_position,
                )
                break
        else:
            status = BackupStatus(
                (key,), place, declaration.site.name, declaration.declared_unix_ms
            )
            backups.append((replace(status, failure=declaration.failure), None))
    return backups


def _location_in(key: bytes) -> str:
    return key.removeprefix(PREFIX).decode(errors="replace")
