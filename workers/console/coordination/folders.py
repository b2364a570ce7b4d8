"""Lists keys like files: those that share the part up to the next slash form a folder."""

import asyncio

import msgspec
from msgspec import UNSET, UnsetType

from coord.client import ops
from coord.workers.console.coordination.display import describe_key, key_text
from coord.workers.console.coordination.key_space import KeySpace, prefix_span


class FolderEntry(msgspec.Struct):
    """A folder, which has only `prefix` and `count`; or a key, which has all other fields."""

    prefix: str | UnsetType = UNSET
    count: int | UnsetType = UNSET
    key: str | UnsetType = UNSET
    form: str | UnsetType = UNSET
    value: str | UnsetType = UNSET
    bytes: int | UnsetType = UNSET
    version: int | UnsetType = UNSET
    create_revision: int | UnsetType = UNSET
    mod_revision: int | UnsetType = UNSET
    lease: str | UnsetType = UNSET


class Folder(msgspec.Struct):
    """A page of a folder. With `is_partial`, the user may not read all of its keys."""

    prefix: str
    entries: list[FolderEntry]
    count: int
    is_partial: bool
    after: str


async def list_folder(space: KeySpace, prefix: bytes, start: bytes, limit: int) -> Folder:
    """Return `limit` keys and folders from `start` on. The keys inside a folder are skipped."""
    low, high = prefix_span(prefix)
    is_folder: dict[bytes, bool] = {}
    start = max(low, start)
    while len(is_folder) <= limit and (kvs := await space.read(start, high, limit + 1)):
        for kv in kvs:
            part, slash, _ = kv.key.removeprefix(prefix).partition(b"/")
            name = prefix + part + slash
            is_folder[name] = bool(slash)
            start = ops.prefix_end(name) if slash else ops.key_after(name)
    names = list(is_folder)
    entries = await asyncio.gather(
        *(
            (_read_folder_entry if is_folder[name] else _read_key_entry)(space, name)
            for name in names[:limit]
        )
    )
    return Folder(
        prefix=key_text(prefix),
        entries=[entry for entry in entries if entry],
        count=await space.count(low, high),
        is_partial=not space.permissions.may_read(low, high),
        after=key_text(names[limit]) if len(names) > limit else "",
    )


async def _read_folder_entry(space: KeySpace, prefix: bytes) -> FolderEntry:
    return FolderEntry(prefix=key_text(prefix), count=await space.count(*prefix_span(prefix)))


async def _read_key_entry(space: KeySpace, key: bytes) -> FolderEntry | None:
    for kv in (await space.client.get(key)).kvs:
        return FolderEntry(**msgspec.structs.asdict(describe_key(kv, space.places)))
    return None
