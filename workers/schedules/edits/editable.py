"""Finds the schedules to which a role is limited."""

from collections.abc import Sequence

from coord.auth.permission_set import PermissionSet, span_of
from coord.auth.records import Permission
from coord.client import ops
from coord.workers.schedules.keys import SchedulePlaces


def find_editable_names(permissions: Sequence[Permission], places: SchedulePlaces) -> list[str]:
    """Return the sorted names that may be edited; "NAME*" stands for all that begin with NAME.

    The result is empty for a user who may edit all schedules, or none.
    """
    permission_set = PermissionSet(permissions)
    if permission_set.may_write(places.space.schedules, ops.prefix_end(places.space.schedules)):
        return []
    names = set()
    for permission in permissions:
        name = permission.key.removeprefix(places.specs).decode(errors="replace")
        keys = (places.spec(name), places.state(name))
        if permission.key.startswith(places.specs) and permission_set.may_append(
            places.history(name)
        ):
            if all(permission_set.may_write(key, ops.prefix_end(key)) for key in keys):
                names.add(f"{name}*")
            elif all(permission_set.may_write(*span_of(key, b"")) for key in keys):
                names.add(name)
    return sorted(names)
