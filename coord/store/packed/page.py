"""Groups neighbouring blocks into a page with one summary, so that a search can skip them."""

from operator import attrgetter
from struct import unpack

from coord.store.packed.block import LEASE, PackedBlock, Summary, joined_prefixes

PAGE_BLOCKS = 128  # a page is split at twice this


class Page(Summary, frozen=True, array_like=True, gc=False):
    """Blocks in ascending order, whose ranges do not overlap; at least one."""

    blocks: list[PackedBlock]
    leases: frozenset[int]


def pages_of(blocks: list[PackedBlock]) -> list[Page]:
    """Divide blocks in ascending order into pages."""
    size = len(blocks) if 0 < len(blocks) <= 2 * PAGE_BLOCKS else PAGE_BLOCKS
    return [page_of(blocks[start : start + size]) for start in range(0, len(blocks), size)]


def page_of(blocks: list[PackedBlock]) -> Page:
    """Return the page of some blocks in ascending order."""
    value_prefixes = [block.value_prefixes for block in blocks if block.value_prefixes is not None]
    all_have_prefixes = len(value_prefixes) == len(blocks)
    leases = b"".join([block.leases for block in blocks])
    return Page(
        first=blocks[0].first,
        last=blocks[-1].last,
        count=sum([block.count for block in blocks]),
        create_min=min(map(attrgetter("create_min"), blocks)),
        create_max=max(map(attrgetter("create_max"), blocks)),
        mod_min=min(map(attrgetter("mod_min"), blocks)),
        mod_max=max(map(attrgetter("mod_max"), blocks)),
        version_min=min(map(attrgetter("version_min"), blocks)),
        version_max=max(map(attrgetter("version_max"), blocks)),
        value_prefixes=joined_prefixes(value_prefixes) if all_have_prefixes else None,
        blocks=blocks,
        leases=frozenset(unpack(f"<{len(leases) // LEASE.size}q", leases)),
    )
