"""Reads which recipes programs have declared, as far as the doctor's user may see them."""

from collections import defaultdict
from typing import Self

from attrs import frozen

from coord.auth.permission_set import PermissionSet, span_of
from coord.client.ops import prefix_end
from coord.protocol.folders import DECLARATIONS
from coord.protocol.model import KeyValue
from coord.recipes.parts.declarations import Declared, RecipeKind, decode_declarations
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.interfaces import permissions_of, user_of
from coord.workers.jobs.role_fallback import if_permitted

UNCHECKED_KINDS = frozenset({RecipeKind.PROGRESS})


@frozen
class DeclaredRecipes:
    """The declarations that the doctor checks.

    Attributes:
        readable: those whose recipe this user may read.
        denied: the prefixes of the others.
    """

    readable: tuple[Declared, ...] = ()
    denied: tuple[bytes, ...] = ()

    @classmethod
    async def read(cls, client: KeyStore) -> Self:
        """Read the declarations. A user sees those of the prefixes that it may read."""
        permissions = PermissionSet(await permissions_of(client), is_root=not await user_of(client))
        kvs: list[KeyValue] = []

        async def read_span(span: tuple[bytes, bytes]) -> None:
            with if_permitted():  # members of 0.13.0 know no permissions for declarations
                async for page in Pages(client, *span, limit=1_000):
                    kvs.extend(page.kvs)

        await with_each(permissions.readable(DECLARATIONS, prefix_end(DECLARATIONS)), read_span)
        found = [each for each in decode_declarations(kvs) if each.kind not in UNCHECKED_KINDS]
        denied = {each.prefix for each in found if not may_read_prefix(permissions, each.prefix)}
        return cls(
            tuple(each for each in found if each.prefix not in denied), tuple(sorted(denied))
        )

    def by_prefix(self, *kinds: RecipeKind) -> dict[bytes, list[Declared]]:
        """Return the readable declarations of some kinds, by their prefix."""
        grouped = defaultdict[bytes, list[Declared]](list)
        for declared in self.readable:
            if declared.kind in kinds:
                grouped[declared.prefix].append(declared)
        return dict(sorted(grouped.items()))


def may_read_prefix(permissions: PermissionSet, prefix: bytes) -> bool:
    """Tell whether all keys of a recipe may be read."""
    return permissions.may_read(*span_of(prefix, prefix_end(prefix)))


def key_text(key: bytes) -> str:
    """Return a key or prefix for a finding."""
    return key.decode(errors="backslashreplace")
