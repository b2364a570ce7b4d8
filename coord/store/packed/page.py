"""A page: some neighbouring blocks with one summary, so that a search can pass over all of them."""

from operator import attrgetter
from struct import unpack

from coord.store.packed.block import LEASE, PackedBlock, Summary, joined_prefixes

PAGE_BLOCKS = 128  # a page is split at twice this

_BOUNDS = [
    (extreme, attrgetter(f"{number}_{extreme.__name__}"))
    for number in ("create", "mod", "version")
    for extreme in (min, max)
]


class Page(Summary, frozen=True, array_like=True, gc=False):
    """Blocks in ascending order, whose ranges do not overlap; at least one."""

    blocks: list[PackedBlock]
    leases: frozenset[int]


def pages_of(blocks: list[PackedBlock]) -> list[Page]:
    """Divide blocks in ascending order into pages."""
    size = len(blocks) if 0 < len(blocks) <= 2 * PAGE_BLOCKS else PAGE_BLOCKS
    return [page_of(blocks[at : at + size]) for at in range(0, len(blocks), size)]


def page_of(blocks: list[PackedBlock]) -> Page:
    """Return the page of some blocks in ascending order."""
    create_min, create_max, mod_min, mod_max, version_min, version_max = [
        extreme(map(number, blocks)) for extreme, number in _BOUNDS
    ]
    value_prefixes = [block.value_prefixes for block in blocks if block.value_prefixes is not None]
    leases = b"".join([block.leases for block in blocks])
    return Page(
        first=blocks[0].first,
        last=blocks[-1].last,
        count=sum([block.count for block in blocks]),
        create_min=create_min,
        create_max=create_max,
        mod_min=mod_min,
        mod_max=mod_max,
        version_min=version_min,
        version_max=version_max,
        value_prefixes=joined_prefixes(value_prefixes)
        if len(value_prefixes) == len(blocks)
        else None,
        blocks=blocks,
        leases=frozenset(unpack(f"<{len(leases) // LEASE.size}q", leases)),
    )
