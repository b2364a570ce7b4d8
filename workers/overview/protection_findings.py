"""Names the protections of applications that are off where they would keep somebody out."""

from collections.abc import Iterator, Sequence

from coord.diagnostics.finding import Finding, note
from coord.workers.app.catalog import read_catalog
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.overview.builds import Builds
from coord.workers.overview.role_findings import (
    RoleFacts,
    read_roles,
    role_findings,
    unwatched_builds,
)

NAMES_TOLD = 3
_SEAL_FIRST = (
    "turning it on makes unsealed jobs fail permanently, so first set Encryption(sealed=True),"
    " and use App(strict=True) once coord job codecs --unsealed lists nothing"
)


async def find_protection_findings(
    store: JobStore, builds: Builds, *, has_outbox: bool
) -> tuple[Finding, ...]:
    """Return what is wrong with the roles and the protections of a space."""
    roles = await read_roles(store.client, store.places)
    published = (await read_catalog(store.client, store.places)).published
    return (
        *role_findings(roles, store.places),
        *unwatched_builds(roles, store.places, builds),
        *protection_findings(published, roles, store.places, has_outbox=has_outbox),
    )


def protection_findings(
    published: Sequence[KnownFunctions], roles: RoleFacts, places: Places, *, has_outbox: bool
) -> Iterator[Finding]:
    """Yield a note for each protection that is off for some function, if it matters."""
    # Workers name the last two only for applications that encrypt.
    dangers = {
        "required": (
            "any enqueuer can run jobs without the encryption key, using unencrypted arguments or"
            " arguments copied from other jobs"
        ),
        "covers_output": "errors and logs are stored unencrypted, though arguments are encrypted",
    }
    if narrow := roles.enqueuers_of_some_queues(places):
        dangers["bind_queues"] = (
            f"the role {_some(sorted(narrow))} can run these functions from its queues"
        )
    elif not roles.is_complete:
        dangers["bind_queues"] = (
            "a role limited to other queues can run these functions from those queues"
        )
    if has_outbox and roles.needs_log_ins:
        dangers["outbox_queues"] = (
            "anyone who can write to the outbox table can enqueue jobs with the relay's permissions"
        )
    functions = [pair for release in published for pair in release.functions.items()]
    remedies = {"required": _SEAL_FIRST}
    # Strict includes `required`, so it is no harmless way to turn on one of the others.
    is_strict_safe = not any("required" in each.unprotected for _, each in functions)
    usual = "turn it on, or use App(strict=True)" if is_strict_safe else "turn it on"
    for protection, danger in sorted(dangers.items()):
        if names := sorted({name for name, each in functions if protection in each.unprotected}):
            text = f"is off for {_some(names)}: {danger}; {remedies.get(protection, usual)}"
            yield note(f"protection {protection}", text)


def _some(names: Sequence[str]) -> str:
    more = len(names) - NAMES_TOLD
    return ", ".join(names[:NAMES_TOLD]) + (f" and {more} more" if more > 0 else "")
