"""The permissions by which a role of 0.4.0, which has no recipe, is recognized."""

from coord.auth.records import Permission
from coord.client.ops import prefix_end
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.standbys import standbys_prefix
from coord.workers.reconcile.kind import record_key
from coord.workers.schedules.keys import SchedulePlaces


def is_newer_than_0_4(given: Permission, space: bytes) -> bool:
    """Tell whether 0.4.0 left out a permission, so that its roles are recognized without it."""
    layout = Places(space)
    keys = SchedulePlaces(layout)
    records = (record_key(layout, "limit"), record_key(layout, "schedule"))
    newer_prefixes = (
        *records,
        layout.partitions,
        layout.acknowledgements,
        keys.all_of_actions,
        keys.all_misses,
        layout.builds,
        standbys_prefix(layout),
    )
    return given.range_end in (b"", prefix_end(given.key)) and given.key.startswith(newer_prefixes)
