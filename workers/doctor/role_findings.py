"""Finds roles that are outdated, or that lack what a protection needs."""

import shlex
from collections.abc import Iterator, Sequence
from typing import cast

from attrs import frozen
from msgspec.structs import replace

from coord.auth.permission_set import PermissionSet, span_of
from coord.auth.records import ROOT, Access, Permission, RoleRecipe
from coord.client.auth import RoleInfo, UserInfo
from coord.client.ops import prefix_end
from coord.doctor.finding import Finding, Subject, error, note, warning
from coord.recipes.builds.status import LISTED
from coord.workers.builds.reports import Builds
from coord.workers.doctor.declared_recipes import key_text, may_read_prefix
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.roles.renewal import Renewal, RoleComparison, job_spaces, renewal
lazy from coord.client.client import Client


@frozen
class RoleFacts:
    """The users and roles that the doctor's user may see.

    Attributes:
        needs_log_ins: whether the cluster requires logins.
        is_complete: whether all users and roles are listed. Only root sees those of others.
    """

    users: Sequence[UserInfo] = ()
    roles: Sequence[Renewal] = ()
    needs_log_ins: bool = False
    is_complete: bool = True

    @property
    def granted(self) -> dict[str, Sequence[Permission]]:
        """The present permissions of each role."""
        return {each.before.name: each.before.permissions for each in self.roles}

    def of_kind(self, kind: str, places: Places) -> dict[str, RoleRecipe]:
        """Return the recipes of the roles of one ready-made kind in a space."""
        return {
            role_renewal.after.name: recipe
            for role_renewal in self.roles
            if (recipe := role_renewal.after.recipe or role_renewal.resembles)
            and (recipe.kind, recipe.space) == (kind, places.space)
        }

    def enqueuers_of_some_queues(self, places: Places) -> dict[str, RoleRecipe]:
        """Return the recipes of the roles that may enqueue only into some queues of a space."""
        return {
            name: recipe
            for name, recipe in self.of_kind("enqueuer", places).items()
            if recipe.queues
        }


async def read_roles(client: object, places: Places) -> RoleFacts:
    """Return the users and roles; none for a client that has no users, such as the test kit's."""
    if not hasattr(client, "auth"):
        return RoleFacts()
    auth_client = cast("Client", client)
    with if_permitted():
        users = await auth_client.auth.users()
        roles = await auth_client.auth.roles()
        return RoleFacts(
            users, _plan_renewals(roles, places), (await auth_client.auth.status()).enabled
        )
    user = await auth_client.auth.user(await auth_client.whoami())
    own_roles = [await auth_client.auth.role(name) for name in user.roles]
    return RoleFacts(
        [user], _plan_renewals(own_roles, places), needs_log_ins=True, is_complete=False
    )


def _plan_renewals(roles: Sequence[RoleInfo], places: Places) -> list[Renewal]:
    """Return the changes that `coord role renew` would make to each role except root."""
    spaces = job_spaces(roles) | {places.space}
    return [renewal(role, spaces) for role in roles if role.name != ROOT]


def role_findings(facts: RoleFacts, places: Places) -> Iterator[Finding]:
    """Yield findings about the roles of a cluster, and the permissions of a space's users."""
    if not facts.is_complete:
        yield note(
            Subject("roles"), "only this user's roles were checked; run as root to check all"
        )
    for role_renewal in facts.roles:
        about = Subject("role", role_renewal.before.name)
        if role_renewal.comparison is RoleComparison.OUTDATED:
            yield warning(about, "is outdated; as root, run coord role renew")
        elif role_renewal.resembles is not None:
            yield note(about, f"is not updated by upgrades, and {role_renewal.hint}")
    for name, recipe in facts.enqueuers_of_some_queues(places).items():
        if not recipe.isolated:
            isolate = (
                f"coord role renew {shlex.quote(name)} {replace(recipe, isolated=True).options}"
            )
            text = "is not isolated: it can take the unique keys, order keys and groups of other"
            yield note(Subject("role", name), f"{text} queues; to prevent that, run {isolate}")
    granted = facts.granted
    for user in facts.users:
        if ROOT not in user.roles:
            permissions = [*granted.get(name, ()) for name in user.roles]
            yield from _check_user(user, permissions, places)


def unwatched_builds(facts: RoleFacts, places: Places, builds: Builds) -> Iterator[Finding]:
    """Yield a note for each build that has no metrics, because workers may not read it."""
    listed = [build.prefix for build in builds.reports if not build.function]
    if not (facts.needs_log_ins and listed):
        return
    granted = facts.granted
    worker_roles = facts.of_kind("worker", places)
    for user in facts.users:
        role = next((name for name in user.roles if name in worker_roles), None)
        if role is None or ROOT in user.roles:
            continue
        permission_set = PermissionSet([*granted.get(name, ()) for name in user.roles])
        for prefix in (LISTED, *listed):
            if not permission_set.may_read(prefix, prefix_end(prefix)):
                builds_text = "any build" if prefix == LISTED else "that build"
                text = (
                    f"may not read {key_text(prefix)}, so its workers have no metrics or alerts for"
                )
                grant = shlex.join(
                    ("coord", "role", "grant", role, "read", "--prefix", key_text(prefix))
                )
                yield note(Subject("user", user.name), f"{text} {builds_text}; run {grant}")


def unwatched_recipes(
    facts: RoleFacts, places: Places, prefixes: Sequence[bytes]
) -> Iterator[Finding]:
    """Yield a note for each user of `coord alerts` that may not read some declared recipes."""
    granted = facts.granted
    for user in facts.users:
        role = next(
            (
                name
                for name in user.roles
                if any(permission.key == places.alerts for permission in granted.get(name, ()))
            ),
            None,
        )
        if role is None or ROOT in user.roles:
            continue
        permission_set = PermissionSet([*granted.get(name, ()) for name in user.roles])
        if unread := [prefix for prefix in prefixes if not may_read_prefix(permission_set, prefix)]:
            first = key_text(unread[0])
            others = f" and {len(unread) - 1:,} more" if unread[1:] else ""
            grant = shlex.join(("coord", "role", "grant", role, "read", "--prefix", first))
            text = f"may not read the recipe {first}{others}, so it sends no alerts for it"
            yield note(Subject("user", user.name), f"{text}; run {grant}")


def _check_user(
    user: UserInfo, permissions: Sequence[Permission], places: Places
) -> Iterator[Finding]:
    """Yield findings if a user may change jobs, but may not read keys that this requires.

    The built-in roles have all these permissions.
    """
    writable_ranges = (
        span_of(permission.key, permission.range_end)
        for permission in permissions
        if permission.access is not Access.READ
    )
    if not any(
        low < prefix_end(places.queues) and places.queues < high for low, high in writable_ranges
    ):
        return
    permission_set = PermissionSet(permissions)
    about = Subject("user", user.name)
    if not permission_set.may_read(places.quotas, prefix_end(places.quotas)):
        role = shlex.quote(user.roles[0]) if len(user.roles) == 1 else "ROLE"
        grant = f"coord role grant {role} read --prefix {shlex.quote(key_text(places.quotas))}"
        yield error(about, f"may not read the quotas, so it cannot add or run jobs; run {grant}")
    optional = (places.subscriptions, places.errors)
    if unreadable_prefixes := [
        key_text(prefix)
        for prefix in optional
        if not permission_set.readable(prefix, prefix_end(prefix))
    ]:
        text = "its requests to change jobs are rejected once, and then retried without those keys"
        yield note(
            about,
            f"may not read {' and '.join(unreadable_prefixes)}, so {text}; use a built-in role",
        )
