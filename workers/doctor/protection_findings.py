"""Finds the security options of applications that are off although they would help."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

from coord.doctor.finding import Finding, Subject, note
from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.declarations import RecipeKind
from coord.workers.builds.reports import Builds
from coord.workers.doctor.declared_recipes import DeclaredRecipes
from coord.workers.doctor.role_findings import (
    RoleFacts,
    read_roles,
    role_findings,
    unwatched_builds,
    unwatched_recipes,
)
from coord.workers.functions.catalog import read_catalog
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.fleet.space_rules import restricted_queues, sealed_functions
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore

NAMES_LISTED = 3


async def find_protection_findings(
    store: JobStore, builds: Builds, *, has_outbox: bool
) -> tuple[Finding, ...]:
    """Return the findings about the roles and the protections of a space."""
    roles = await read_roles(store.client, store.places)
    published = (await read_catalog(store.client, store.places)).published
    rules, _ = await read_all(store.client, store.places.rules, prefix=True)
    recipes = await DeclaredRecipes.read(store.client) if roles.needs_log_ins else DeclaredRecipes()
    return (
        *role_findings(roles, store.places),
        *unwatched_builds(roles, store.places, builds),
        *unwatched_recipes(roles, store.places, list(recipes.by_prefix(*RecipeKind))),
        *protection_findings(published, roles, store.places, rules, has_outbox=has_outbox),
    )


def protection_findings(
    published: Sequence[KnownFunctions],
    roles: RoleFacts,
    places: Places,
    rules: Mapping[bytes, KeyValue],
    *,
    has_outbox: bool,
) -> Iterator[Finding]:
    """Yield a note for each protection that is off for some function, if it matters.

    `rules` are the keys of the space's rules; see `space_rules`.
    """

    def lacking(protection: str, releases: Iterable[KnownFunctions] = published) -> list[str]:
        functions = (*release.functions.items() for release in releases)
        return sorted({name for name, function in functions if protection in function.unprotected})

    sealed = sealed_functions(places, rules)
    unsealed = (release for release in published if sealed.isdisjoint(release.functions))
    if names := lacking("required", unsealed):
        yield note(
            Subject("protection", "required"),
            f"is off for {_abbreviate_names(names)}: any enqueuer can run these jobs without the "
            "encryption key; when all programs are upgraded, run coord job seal -A APP",
        )
    restricted_roles = roles.enqueuers_of_some_queues(places)
    if restricted_roles and (names := lacking("bind_queues")):
        yield note(
            Subject("protection", "bind_queues"),
            f"is off for {_abbreviate_names(names)}: the role "
            f"{_abbreviate_names(sorted(restricted_roles))} can run these functions from its "
            "queues; upgrade their workers, and remove bind_queues=False",
        )
    bound_queues = restricted_queues(places, rules)
    if not all(function.queues for release in published for function in release.functions.values()):
        for name, recipe in restricted_roles.items():
            if not bound_queues.issuperset(recipe.queues):
                yield note(
                    Subject("queues", f"of role {name}"),
                    "run the functions of other queues too; to prevent that, run "
                    f"coord role renew {shlex.quote(name)} {recipe.options}",
                )
    if has_outbox and roles.needs_log_ins and (names := lacking("outbox_queues")):
        yield note(
            Subject("protection", "outbox_queues"),
            f"is off for {_abbreviate_names(names)}: anyone who can write to the outbox table can "
            "enqueue jobs with the relay's permissions; turn it on, or use App(strict=True)",
        )


def _abbreviate_names(names: Sequence[str]) -> str:
    """Join the first `NAMES_LISTED` names, and append the number of the others."""
    more = len(names) - NAMES_LISTED
    return ", ".join(names[:NAMES_LISTED]) + (f" and {more} more" if more > 0 else "")
