"""Reads and describes the data folder of a stopped member for `coord snapshot`."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import click

from coord.auth.places import STAMP
from coord.auth.records import stamps
from coord.cli.output import Format, Table, print_result
from coord.errors import Corruption, Misuse
from coord.protocol.model import KeyValue
from coord.protocol.parts import DamagedPart
from coord.store.snapshots.blocks import KeyRows
from coord.store.snapshots.blockstream import BlockReader
lazy from coord.node.clients.guard import read_auth_keys
lazy from coord.node.data_folder.offline import OfflineMember, read_offline, salvage_offline
lazy from coord.transport.zmtp import raise_file_limit


def read_folder(folder: Path, salvage: bool = False) -> OfflineMember:
    """Read a stopped member's data folder without changing it; with `salvage`, a damaged one.

    Raises:
        CoordError: those of coord.node.data_folder.offline.read_offline; for damage, the message
            also names the folder.
    """
    raise_file_limit()  # all part files stay open, and a large store has thousands
    try:
        return salvage_offline(folder) if salvage else read_offline(folder)
    except (Corruption, DamagedPart) as error:
        helps = "" if salvage else "; `coord snapshot restore --salvage` recovers the readable data"
        raise Corruption(f"{folder}: {error}{helps}") from error


def log_ins_to_keep(folder: Path, pieces: Iterable[bytes]) -> dict[bytes, bytes]:
    """Return the keys of a folder's users and roles, if only the folder requires log-ins.

    Args:
        folder: of a stopped member; it may be damaged.
        pieces: of the snapshot that takes its place.

    Raises:
        CoordError: as in `read_folder`.
    """
    if requires_log_ins(pieces):
        return {}
    try:
        kept = read_auth_keys(read_folder(folder).store)
    except Corruption:
        kept = read_auth_keys(read_folder(folder, salvage=True).store)
    if not _requires_log_ins(kept):
        return {}
    click.echo(f"note: the backup requires no login, so the users of {folder} are kept", err=True)
    return {kv.key: kv.value for kv in kept}


def requires_log_ins(pieces: Iterable[bytes]) -> bool:
    """Tell whether the store in the pieces of a snapshot requires log-ins."""
    return _requires_log_ins(_rows(pieces))


def keys_in(pieces: Iterable[bytes], prefixes: tuple[bytes, ...]) -> dict[bytes, bytes]:
    """Return the values of the keys with some prefixes, from the pieces of a snapshot."""
    return {kv.key: kv.value for kv in _rows(pieces) if kv.key.startswith(prefixes)}


def _rows(pieces: Iterable[bytes]) -> Iterator[KeyValue]:
    reader = BlockReader()
    blocks = (*reader.feed(piece) for piece in pieces)
    return (*block.rows for block in blocks if type(block) is KeyRows)


def _requires_log_ins(kvs: Iterable[KeyValue]) -> bool:
    return any(kv.key == STAMP and stamps.decode(kv.value).enabled for kv in kvs)


def check_alone(found: OfflineMember, folder: Path) -> None:
    """Refuse to create a new cluster from a member whose old cluster may still be alive.

    Raises:
        Misuse: its cluster has other voters; the message names them and says what to do.
    """
    if len(found.voters) == 1:
        return
    who = ", ".join(found.voters) or "others"
    raise Misuse(
        f"{folder} belongs to a cluster of {who}. If a majority of them can still be "
        "started, start them: nothing is lost then. If they are lost permanently, confirm "
        "it with --majority-lost"
    )


def what_is_taken(found: OfflineMember) -> str:
    """Describe what the new cluster contains, and what may be missing."""
    uncertain = found.last_index - found.commit_index
    return (
        f"included: all entries up to {found.last_index} of term {found.last_term}; {uncertain} "
        "of them may never have been acknowledged\nmissing: any later writes that the other "
        f"members acknowledged. This member's log was last written at {_written(found)}"
    )


def what_is_lost(member: OfflineMember) -> str:
    """Describe what the damage of a folder has cost."""
    lines = [f"salvaged: all entries up to {member.last_index}"]
    if member.lost_entries:
        first = member.last_index + 1
        last = member.last_index + member.lost_entries
        lines.append(f"lost: entries {first} to {last}, including acknowledged writes")
    else:
        lines[0] += "; no sign of later entries was found"
    for keys in member.lost_keys:
        low = _key_text(keys.first, "the start")
        high = _key_text(keys.last, "the end")
        where = (
            f"some keys between {low} and"
            if keys.count is None
            else f"{keys.count} keys from {low} to"
        )
        lines.append(f"lost: {where} {high}")
    if member.lost_keys:
        # Without the revision, a copy would take the new cluster's state, which lacks the keys too.
        lines.append(
            "to bring them back from a continuous backup, start the member, and run `coord backup "
            "follow PLACE --once` and then `coord backup copy PLACE --prefix PREFIX --revision "
            f"{member.store.revision}`"
        )
    elif not member.lost_entries:
        lines.append("no keys written by these entries were lost")
    return "\n".join(lines)


def _key_text(key: bytes | None, otherwise: str) -> str:
    return repr(key)[1:] if key else otherwise


def print_offline(found: OfflineMember, form: Format) -> None:
    """Print the end of a member's log and a summary of its store."""
    store = found.store

    columns = (
        "member",
        "last term",
        "last index",
        "commit index",
        "last write",
        "revision",
        "keys",
    )
    row = (
        found.name, found.last_term, found.last_index, found.commit_index, _written(found),
        store.revision, store.key_count,
    )  # fmt: skip

    print_result(
        form,
        lambda: {
            "member": found.name,
            "voters": list(found.voters),
            "lastTerm": found.last_term,
            "lastIndex": found.last_index,
            "commitIndex": found.commit_index,
            "lastWrite": _written(found),
            "hash": store.digest().hex(),
            "revision": int(store.revision),
            "compactRevision": int(store.compact_revision),
            "totalKey": store.key_count,
            "totalLease": store.lease_count,
        },
        (
            f"{found.name or 'a member'}: last entry {found.last_index} of term "
            f"{found.last_term}, known to be committed up to {found.commit_index}, last written "
            f"{_written(found)}, revision {store.revision}, {store.key_count} keys\nIf several "
            "members survive, use the one with the highest term, then the highest entry."
        ),
        Table(columns, [row]),
    )


def _written(member: OfflineMember) -> str:
    return datetime.fromtimestamp(member.written_s, UTC).isoformat(timespec="seconds")
