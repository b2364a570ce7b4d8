"""Lets the short values of a simulation take the paths of large ones."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

_HEAD_BYTES = 2  # shorter than the values, so that a head in an answer is noticed


@contextmanager
def scaled_large_values(inline_bytes_max: int) -> Iterator[None]:
    """Treat every longer value as large, in all stores of this process."""
    head_bytes = min(_HEAD_BYTES, inline_bytes_max)
    thresholds = {
        "store.large.values.INLINE_BYTES_MAX": inline_bytes_max,
        "store.large.values.HEAD_BYTES": head_bytes,
        "store.packed.block.PREFIX_BYTES": head_bytes,
        "store.packed.search.PREFIX_BYTES": head_bytes,
        "store.footprint._LARGE_VALUE_BYTES": 1,
        "store.large.locations._OVERHEAD_BYTES": 1,
        "store.mvcc.packer._RECALLED_BYTES": 16 * inline_bytes_max,
    }
    with ExitStack() as patches:
        for name, value in thresholds.items():
            patches.enter_context(patch(f"coord.{name}", value))
        yield
