"""The owners of a child or spawned job with a unique key, as stored in the entry of that key.

The entry is a list of fields separated by spaces: "[REVISION] [DIGEST] [owners=A,B]".

- The owners of a child are the durable functions that have enqueued or joined it, each named by the
  hash in the groups of its children. The children that version 0.7.0 has enqueued have none.
- The owners of a spawned job with `_has_owners` are SPAWNER, which stands for its own parent, and a
  `Spawner` for each other parent that has spawned a duplicate; see `operations.shared_spawns`.

Any other caller is recorded as ANYONE. Other jobs have no owners.

The list is a field of the entry instead of a separate key, so that whichever version ends
the job also deletes it, and a caller reads it without another request.
"""

from collections.abc import Sequence

import msgspec

from coord.workers.jobs.fields.lineage import Ancestors, is_marked
from coord.workers.jobs.fields.names import FLOW_GROUPS

ANYONE = "*"  # a caller that never gives the job up, such as a web request
OWNERS_MAX = 32  # further ones count as ANYONE
SPAWNER = "^"
_EXACT_OWNERS_MAX = 4  # further parents are recorded as their families, to keep the entry small
_FIELD = b" owners="


class Spawner(msgspec.Struct, frozen=True):
    """A parent that has spawned a job, as the fields of that job that decide about stops."""

    family: str
    ancestors: Ancestors
    resumed_revision: int

    def encode(self) -> str:
        """Return the text for a list of owners."""
        return SPAWNER.join((self.family, str(self.resumed_revision), *self.ancestors))


def parse_spawner(owner: str) -> Spawner | None:
    """Undo `Spawner.encode`; return None for any other owner."""
    match owner.split(SPAWNER):
        case [family, revision, *ancestors] if revision.isdecimal():
            return Spawner(family, tuple(ancestors), int(revision))
    return None


def owner_of(group: str) -> str:
    """Return the hash of the durable function that owns a job group; otherwise ANYONE."""
    if not group.startswith(FLOW_GROUPS):
        return ANYONE
    return group.removeprefix(FLOW_GROUPS).partition(".")[0]


def owners_in(entry: bytes) -> list[str]:
    """Parse the list of owners from the value of a unique key's entry."""
    owners_text = entry.partition(_FIELD)[2].decode(errors="replace")
    return owners_text.split(",") if owners_text else []


def with_owners(entry: bytes, owners: Sequence[str]) -> bytes:
    """Return a unique key's entry with its list of owners replaced."""
    return entry.partition(_FIELD)[0] + _FIELD + ",".join(owners).encode()


def new_entry(digest: str, group: str, *, is_spawned: bool = False) -> bytes:
    """Build the unique key's entry for a new job; see `fillings` for the digest."""
    owner = owner_of(group)
    if owner == ANYONE and is_spawned:
        owner = SPAWNER
    return digest.encode() if owner == ANYONE else with_owners(digest.encode(), [owner])


def is_stoppable(entry: bytes) -> bool:
    """Tell whether an entry is that of a spawned job for which only parents have asked."""
    owners = owners_in(entry)
    return SPAWNER in owners and ANYONE not in owners


def with_joined_owner(entry: bytes, group: str, spawner: Spawner | None = None) -> bytes:
    """Return a unique key's entry with the owner of a duplicate call added.

    `group` is that of the call, and `spawner` its parent if it was spawned. An entry that has no
    owners, or that includes ANYONE, is returned unchanged.
    """
    owners = owners_in(entry)
    owner = _name_spawner(spawner, owners) if SPAWNER in owners else owner_of(group)
    if not owners or owner in owners or ANYONE in owners:
        return entry
    return with_owners(entry, [*owners, owner if len(owners) < OWNERS_MAX else ANYONE])


def _name_spawner(spawner: Spawner | None, owners: Sequence[str]) -> str:
    """Return the name under which a caller joins the owners of a spawned job."""
    if spawner is None:
        return ANYONE
    if len(owners) < _EXACT_OWNERS_MAX or spawner.encode() in owners:
        return spawner.encode()
    if is_marked(spawner.ancestors):  # which the stop of its family does not reach
        return ANYONE
    return Spawner(spawner.family, (), spawner.resumed_revision).encode()


def inherit_owners(entry: bytes, replaced: bytes) -> bytes:
    """Return a new job's entry with the owners of the replaced job's entry added.

    An entry that has no owners is returned unchanged.
    """
    if not (new_owners := owners_in(entry)):
        return entry
    owners = list(dict.fromkeys([*(owners_in(replaced) or [ANYONE]), *new_owners]))
    return with_owners(entry, owners if len(owners) <= OWNERS_MAX else [ANYONE])
