"""The users and roles that servers, Compose and the Helm chart have in common.

`USERS` lists them. A name with a number, such as `app-2`, is a later generation of that user. Two
generations exist at the same time while credentials are rotated.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

import coord
from coord.auth.records import ROOT, Permission, RoleRecipe
from coord.cli.security.alerts_role import alerts_permissions
from coord.cli.security.ready_made_roles import add_ready_made, kinds, permissions_of
from coord.client.auth import permission
from coord.recipes.builds.status import LISTED
from coord.server_setup.layout import ALERTS, PROGRAMS_ROLE, USERS
lazy from coord.workers.roles.renewal import renewal

WORKER = "worker"
_PROGRAM_PREFIXES = (b"celery/", b"celery.", LISTED)


def list_standard_users() -> dict[str, Sequence[str]]:
    """Return the roles of each user. Every built-in role also has a user of the same name."""
    return {**{kind: (kind,) for kind in kinds()}, **USERS}


def split_generation(user: str) -> tuple[str, int]:
    """Return ("app", 2) for `app-2`, and ("app", 1) for `app`."""
    match = re.fullmatch(r"(app|worker)-([0-9]+)", user)
    return (match[1], int(match[2])) if match else (user, 1)


def choose_roles(user: str, existing: Mapping[str, Sequence[str]]) -> Sequence[str]:
    """Return a new user's roles: those of its latest generation, so that restrictions persist."""
    base, _ = split_generation(user)
    generations = [name for name in existing if split_generation(name)[0] == base]
    if generations:
        return existing[max(generations, key=split_generation)]
    return list_standard_users()[base]


def add_missing_roles(root: coord.Client, names: Iterable[str], space: bytes) -> None:
    """Create standard roles. Existing roles are not changed."""
    for name in sorted(set(names) - {ROOT, *(role.name for role in root.auth.roles())}):
        if name in kinds():
            add_ready_made(root, name, RoleRecipe(name, space))
        else:
            root.auth.add_role(name, _standard_permissions(name, space))


def find_restricted_roles(root: coord.Client, user: str, space: bytes) -> list[str]:
    """Return the standard roles of a user that exist, but lack some standard permissions."""
    names = set(USERS.get(user, ())) - {ROOT}
    return [
        role.name
        for role in root.auth.roles()
        if role.name in names
        and set(_standard_permissions(role.name, space)) - set(role.permissions)
    ]


def find_worker_restriction(root: coord.Client, space: bytes) -> str:
    """Return why the user `worker` must not gain its standard roles, or "" if it may."""
    granted = root.auth.user(WORKER).roles
    if WORKER not in granted:
        return f"it does not have the role {WORKER}"
    recipe = renewal(root.auth.role(WORKER), {space}).after.recipe
    if recipe is None or recipe.revoked or (recipe.kind, recipe.space) != (WORKER, space):
        return f"the role {WORKER} was restricted"
    for role in root.auth.roles():
        is_gained = role.name in USERS[WORKER] and role.name not in granted
        if is_gained and set(role.permissions) - set(_standard_permissions(role.name, space)):
            return f"the role {role.name} has custom permissions"
    return ""


def _standard_permissions(role: str, space: bytes) -> Sequence[Permission]:
    if role == PROGRAMS_ROLE:
        return [permission("readwrite", prefix, prefix=True) for prefix in _PROGRAM_PREFIXES]
    if role == ALERTS:
        return alerts_permissions(space)
    return permissions_of(role, space, ())
