"""Which keys of its range a read wants, and in which order."""

from operator import attrgetter

from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, SortOrder, SortTarget

_SORT_KEY = {
    SortTarget.KEY: attrgetter("key"),
    SortTarget.VERSION: attrgetter("version"),
    SortTarget.CREATE: attrgetter("create_revision"),
    SortTarget.MOD: attrgetter("mod_revision"),
    SortTarget.VALUE: attrgetter("value"),
}


def has_filters(op: Range) -> bool:
    """Whether a read leaves out some keys of its range."""
    return bool(
        op.min_mod_revision or op.max_mod_revision
        or op.min_create_revision or op.max_create_revision or op.value_prefix
    )  # fmt: skip


def passing(op: Range, kvs: list[KeyValue]) -> list[KeyValue]:
    """Return the keys that pass the filters of a read."""
    if not has_filters(op):
        return kvs
    return [
        kv
        for kv in kvs
        if op.min_mod_revision <= kv.mod_revision
        and (not op.max_mod_revision or kv.mod_revision <= op.max_mod_revision)
        and op.min_create_revision <= kv.create_revision
        and (not op.max_create_revision or kv.create_revision <= op.max_create_revision)
        and kv.value.startswith(op.value_prefix)
    ]


def sorts(op: Range) -> bool:
    """Whether a read wants another order than ascending keys."""
    return bool(op.sort_target) or op.sort_order is SortOrder.DESCEND


def sort(op: Range, kvs: list[KeyValue]) -> None:
    """Sort keys as a read wants them; equal ones keep their order."""
    kvs.sort(key=_SORT_KEY[op.sort_target], reverse=op.sort_order is SortOrder.DESCEND)


def sort_by_key(kvs: list[KeyValue]) -> None:
    """Sort keys in ascending order."""
    kvs.sort(key=_SORT_KEY[SortTarget.KEY])
