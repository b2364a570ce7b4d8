"""Ready-made roles from other packages: functions of a job space and some of its queues.

Found through the entry point group `coord.roles`.
"""

from collections.abc import Sequence
from importlib.metadata import entry_points

from msgspec.structs import replace as with_fields

import coord
from coord.auth.records import Permission, RoleRecipe
from coord.version import VERSION
lazy from coord.workers.jobs.fleet.space_rules import queue_rules_prefix
lazy from coord.workers.jobs.keys import Places

GROUP = "coord.roles"


def kinds() -> tuple[str, ...]:
    """Return the available kinds of roles."""
    return tuple(sorted(entry_point.name for entry_point in entry_points(group=GROUP)))


def permissions_of(
    kind: str, space: bytes, queues: Sequence[str], **limits: object
) -> tuple[Permission, ...]:
    """Return the permissions of a kind of role in one job space.

    Args:
        kind: one of `kinds`.
        space: prefix of the job space.
        queues: limit the role to these queues, if any.
        limits: further restrictions that this kind knows; empty ones are left out.

    Raises:
        Misuse: this kind of role cannot be limited to queues.
    """
    (entry_point,) = entry_points(group=GROUP, name=kind)
    given = {name: value for name, value in limits.items() if value}
    allowed: tuple[Permission, ...] = entry_point.load()(space, queues, **given)
    return allowed


def add_ready_made(
    client: coord.Client, name: str, recipe: RoleRecipe, *, replace: bool = False
) -> None:
    """Create a role that remembers its recipe; errors as for `Auth.add_role`."""
    limits = {"schedules": recipe.schedules, "isolated": recipe.isolated}
    given = permissions_of(recipe.kind, recipe.space, recipe.queues, **limits)
    client.auth.add_role(name, given, replace=replace, recipe=with_fields(recipe, version=VERSION))


def bind_queues(
    client: coord.Client, name: str, before: RoleRecipe | None, after: RoleRecipe | None
) -> None:
    """Record the queues of an enqueuer role whose recipe has changed.

    Workers cannot read roles. They run only the functions of a recorded queue from that queue.
    """

    def rule_keys(recipe: RoleRecipe | None) -> set[bytes]:
        if recipe is None or recipe.kind != "enqueuer" or not recipe.queues:
            return set()
        prefix = queue_rules_prefix(Places(recipe.space), name)
        return {prefix + queue.encode() for queue in recipe.queues}

    keys = rule_keys(after)
    for key in sorted(keys):
        client.put(key, b"")
    for key in sorted(rule_keys(before) - keys):
        client.delete(key)
