"""Keeps ready-made roles up to date with what their programs need in this version. No I/O.

A role stores its recipe, with what was granted and revoked by hand. Renewing it applies those
changes to the permissions that the recipe gives today. A role that 0.4.0 has stored, or changed
last, has no recipe, and is recognized by its permissions.

If a new permission overlaps a revoked one, it is not added, and is listed as withheld. Custom
roles, and roles from a later version, are not changed. If one of them has only some permissions of
a built-in role, the command prints how to add the rest.
"""

import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator
from enum import StrEnum
from functools import cache
from importlib.metadata import entry_points

from attrs import frozen
from msgspec.structs import replace

from coord.auth.permission_set import span_of
from coord.auth.records import Access, Permission, RoleRecipe
from coord.client.auth import RoleInfo
from coord.client.ops import prefix_end
from coord.errors import Misuse
from coord.version import VERSION
from coord.workers.jobs.fields.names import is_name
from coord.workers.jobs.keys import SPACE_DEFAULT, Places
from coord.workers.roles.older_permissions import is_newer_than_0_4
from coord.workers.schedules.keys import SchedulePlaces

_LANDMARKS = (b"worker/", b"queue/", b"signal/", b"schedule/")  # what follows a space in a key


class RoleComparison(StrEnum):
    """How a role compares with its recipe."""

    CURRENT = "current"
    OUTDATED = "outdated"  #: this version gives its recipe other permissions
    RECOGNIZED = "recognized"  #: it has the right permissions, but has yet to store its recipe
    CUSTOM = "custom"  #: it was written by hand
    FOREIGN = "foreign"  #: made by a later version, or by a package that is not installed


@frozen
class Renewal:
    """What renewing a role changes.

    Attributes:
        before, after: the role before and after the renewal.
        comparison: how `before` compares with its recipe.
        withheld: new permissions of the recipe that would undo a revocation by hand.
        resembles: for a custom role, a recipe of which it has only a part; None if there is none.
    """

    before: RoleInfo
    after: RoleInfo
    comparison: RoleComparison
    withheld: tuple[Permission, ...] = ()
    resembles: RoleRecipe | None = None

    @property
    def added(self) -> list[Permission]:
        """The permissions that the role gains."""
        return _without(self.after.permissions, self.before.permissions)

    @property
    def removed(self) -> list[Permission]:
        """The permissions that the role loses."""
        return _without(self.before.permissions, self.after.permissions)

    def summary(self, *, is_done: bool) -> str:
        """Describe what the renewal did to the role or, unless `is_done`, what it would do."""
        if self.comparison is RoleComparison.FOREIGN:
            return "not changed; it was created by a newer version of coord or by another package"
        if self.after.recipe is None:
            hint = f", but {self.hint}" if self.hint else ""
            return "not changed; it is not a built-in role" + hint
        changed = "renewed" if is_done else "would be renewed"
        state = changed if self.comparison is RoleComparison.OUTDATED else "up to date"
        return f"{state} ({self.after.recipe.options})"

    @property
    def hint(self) -> str:
        """How to complete a custom role that resembles a ready-made one; "" for others."""
        if self.resembles is None:
            return ""
        command = f"coord role renew {shlex.quote(self.before.name)} {self.resembles.options}"
        return f"has some permissions of a built-in role; to grant the rest, run {command}"


def job_spaces(roles: Iterable[RoleInfo]) -> set[bytes]:
    """Return the default job space, and those that some roles seem to be made for."""
    return {SPACE_DEFAULT, *(*_spaces_of(role) for role in roles)}


def renewal(role: RoleInfo, spaces: Collection[bytes], recipe: RoleRecipe | None = None) -> Renewal:
    """Compute how renewing would change a role, by its own recipe unless another is given.

    A viewer or operator of a whole space has one prefix, like many roles that have nothing to do
    with jobs. It is recognized only if that prefix is among `spaces`.

    Raises:
        Misuse: the given recipe is invalid.
    """
    if recipe is not None:
        # Identify the old recipe first. Otherwise, all its permissions would count as granted by
        # hand, and would be kept.
        own_renewal = renewal(role, spaces)
        similar_recipe = own_renewal.resembles
        adopted_role = _adopt_recipe(
            _adopt_recipe(role, similar_recipe).after if similar_recipe else own_renewal.after,
            recipe,
        ).after
        is_same = set(adopted_role.permissions) == set(role.permissions)
        return Renewal(
            role, adopted_role, RoleComparison.RECOGNIZED if is_same else RoleComparison.OUTDATED
        )
    if role.recipe is None:
        return _recognize_recipe(role, spaces)
    if (
        _parse_version(role.recipe.version) > _parse_version(VERSION)
        or _load_role_builder(role.recipe.kind) is None
    ):
        return Renewal(role, role, RoleComparison.FOREIGN)
    recipe = role.recipe
    current_permissions = set(role.permissions)
    manual_ranges = {permission.place for permission in (*recipe.granted, *recipe.revoked)}
    recipe_permissions = [
        permission
        for permission in _permissions_for(recipe)
        if permission.place not in manual_ranges
    ]
    withheld = tuple(
        permission
        for permission in recipe_permissions
        if permission not in current_permissions
        and any(_has_overlap(permission, revoked) for revoked in recipe.revoked)
    )
    new_permissions = (*_without(recipe_permissions, withheld), *recipe.granted)
    if set(new_permissions) == current_permissions:
        return Renewal(role, role, RoleComparison.CURRENT, withheld)
    renewed_role = RoleInfo(role.name, new_permissions, replace(recipe, version=VERSION))
    return Renewal(role, renewed_role, RoleComparison.OUTDATED, withheld)


def _adopt_recipe(role: RoleInfo, recipe: RoleRecipe) -> Renewal:
    """Return the renewal that gives a role all of a recipe, and keeps the rest as granted by hand.

    Raises:
        Misuse: the recipe is invalid.
    """
    recipe_permissions = _permissions_for(recipe)
    # What an earlier recipe has given is not the user's own.
    manual_permissions = _without(
        role.recipe.granted if role.recipe else role.permissions, recipe_permissions
    )
    recipe_by_range = {permission.place: permission for permission in recipe_permissions}
    granted = tuple(
        replace(permission, access=Access.READWRITE)
        if permission.place in recipe_by_range
        and recipe_by_range[permission.place].access != permission.access
        else permission
        for permission in manual_permissions
    )
    manual_ranges = {permission.place for permission in granted}
    new_permissions = (
        *(permission for permission in recipe_permissions if permission.place not in manual_ranges),
        *granted,
    )
    renewed_role = RoleInfo(
        role.name, new_permissions, replace(recipe, version=VERSION, granted=granted)
    )
    is_same = set(new_permissions) == set(role.permissions)
    return Renewal(
        role, renewed_role, RoleComparison.RECOGNIZED if is_same else RoleComparison.OUTDATED
    )


def _permissions_for(recipe: RoleRecipe) -> tuple[Permission, ...]:
    """Return the permissions that this version gives a recipe, without manual changes.

    Raises:
        Misuse: the recipe is invalid.
    """
    if (build_permissions := _load_role_builder(recipe.kind)) is None:
        raise Misuse(f"no built-in role {recipe.kind!r}", code=None)
    restrictions = {"schedules": recipe.schedules, "isolated": recipe.isolated}
    return build_permissions(
        recipe.space,
        recipe.queues,
        **{name: option for name, option in restrictions.items() if option},
    )


def _spaces_of(role: RoleInfo) -> set[bytes]:
    """Return the job spaces that a role seems to be made for."""
    if role.recipe is not None:
        return {role.recipe.space}
    keys = [permission.key for permission in role.permissions]
    return {key.rpartition(mark)[0] for key in keys for mark in _LANDMARKS if mark in key}


def _recognize_recipe(role: RoleInfo, spaces: Collection[bytes]) -> Renewal:
    """Match a role without a recipe to the recipe that fits its permissions best.

    The recipe is adopted only if the role has every permission that 0.4.0 gave it, so that no role
    gains access because of a guess.
    """
    current_permissions = set(role.permissions)
    best_recipe = None
    best_score = (0, 0)
    whole_spaces = {
        permission.key for permission in current_permissions if permission.key in spaces
    }
    for recipe in (
        *_iter_candidate_recipes(role, space) for space in sorted(whole_spaces | _spaces_of(role))
    ):
        try:
            old_permissions = {
                permission
                for permission in _permissions_for(recipe)
                if not is_newer_than_0_4(permission, recipe.space)
            }
        except Misuse:
            continue  # a key that was written by hand only looks like the name of a schedule
        score = (
            len(old_permissions & current_permissions),
            -len(old_permissions - current_permissions),
        )
        if score > best_score:
            best_recipe = recipe
            best_score = score
    shared_count, missing_penalty = best_score
    if best_recipe is None or missing_penalty:
        return Renewal(
            role, role, RoleComparison.CUSTOM, resembles=best_recipe if shared_count > 1 else None
        )
    return _adopt_recipe(role, best_recipe)


def _iter_candidate_recipes(role: RoleInfo, space: bytes) -> Iterator[RoleRecipe]:
    """Yield the recipes from which a role may have been created in `space`."""
    places = Places(space)
    specs = SchedulePlaces(Places(space)).specs
    read_keys = [
        permission.key for permission in role.permissions if permission.access is Access.READ
    ]
    write_permissions = [
        permission for permission in role.permissions if permission.access is Access.WRITE
    ]
    write_keys = [permission.key for permission in write_permissions]
    base_recipe = RoleRecipe("", space)
    for kind in ("viewer", "reviewer", "signaller", "enqueuer", "worker", "operator"):
        yield replace(base_recipe, kind=kind)
    if queues := _extract_names(read_keys, places.signals, b":"):
        yield replace(base_recipe, kind="viewer", queues=queues)
    if queues := _extract_names(write_keys, places.signals, b":"):
        yield replace(base_recipe, kind="signaller", queues=queues)
    if queues := _extract_names(write_keys, places.queues, b"/ready/"):
        for isolated in (False, True):
            yield replace(base_recipe, kind="enqueuer", queues=queues, isolated=isolated)
    schedules = tuple(
        permission.key.removeprefix(specs).decode(errors="replace")
        + "*" * bool(permission.range_end)
        for permission in write_permissions
        if permission.key.startswith(specs)
        and permission.range_end in (b"", prefix_end(permission.key))
    )
    if schedules:
        yield replace(base_recipe, kind="operator", schedules=schedules)


def _extract_names(keys: Iterable[bytes], start: bytes, end: bytes) -> tuple[str, ...]:
    """Return the names that stand between `start` and `end` in some keys."""
    encoded_names = (
        key[len(start) : -len(end)] for key in keys if key.startswith(start) and key.endswith(end)
    )
    return tuple(sorted(filter(is_name, {name.decode(errors="replace") for name in encoded_names})))


@cache
def _load_role_builder(name: str) -> Callable[..., tuple[Permission, ...]] | None:
    """Load the function that builds a kind of role from its entry point; None if unknown."""
    return next(
        (entry_point.load() for entry_point in entry_points(group="coord.roles", name=name)), None
    )


def _has_overlap(first: Permission, second: Permission) -> bool:
    """Return whether two permissions grant a common kind of access to a common key range."""
    low, high = span_of(first.key, first.range_end)
    start, end = span_of(second.key, second.range_end)
    return (
        low < end and start < high and {first.access, second.access} != {Access.READ, Access.WRITE}
    )


def _without(permissions: Iterable[Permission], excluded: Iterable[Permission]) -> list[Permission]:
    excluded_set = set(excluded)
    return [permission for permission in permissions if permission not in excluded_set]


def _parse_version(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:3]]
