"""What people have said of problems that they know: until it gets worse, such a one is a note."""

from collections.abc import Mapping
from operator import le

import msgspec
from attrs import evolve

from coord.diagnostics.finding import Finding, Severity
from coord.recipes.mirror import read_all
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.site import Site

ACKNOWLEDGED_MS_MAX = 365 * DAY_MS


class Acknowledgement(msgspec.Struct, frozen=True, omit_defaults=True):
    """That a person knows one problem of one subject.

    Attributes:
        by: who has said so.
        until_unix_ms: when it counts again; its key is under a lease that ends a little later.
        extent: that of the finding at the time.
        reason: a text for people.
    """

    by: str
    until_unix_ms: int
    extent: tuple[int, ...] = ()
    reason: str = ""


def name_of(finding: Finding) -> str:
    """Return what follows the prefix in the key of a problem: "queue/mail/dead"."""
    kind, _, name = finding.about.partition(" ")
    return f"{kind}/{name}/{finding.problem}" + (f"/{finding.scope}" if finding.scope else "")


def names_of(finding: Finding) -> list[str]:
    """Return that name, and those under which earlier releases have acknowledged the problem."""
    is_of_queue = finding.problem == "waiting" and finding.about.startswith("queue ")
    former = ("waiting", "unserved", "deadlocked", "paused") if is_of_queue else ()
    return [name_of(finding), *(name_of(evolve(finding, problem=old, scope="")) for old in former)]


def is_within(extent: tuple[int, ...], known: tuple[int, ...]) -> bool:
    """Tell whether a problem is no worse, and no newer, than it was known to be."""
    return len(extent) == len(known) and all(map(le, extent, known))


def as_acknowledged(
    finding: Finding, stored: Mapping[str, Acknowledgement], now_unix_ms: int
) -> Finding:
    """Return a finding as a note if an acknowledgement covers it, and otherwise unchanged."""
    if not stored or finding.severity is Severity.NOTE:
        return finding
    for said in filter(None, map(stored.get, names_of(finding))):
        # Earlier releases stored no extent for the problems that now have a scope.
        is_covered = is_within(finding.extent, said.extent) or (finding.scope and not said.extent)
        if now_unix_ms < said.until_unix_ms and is_covered:
            return evolve(
                finding, severity=Severity.NOTE, detail=said.reason, acknowledged_by=said.by
            )
    return finding


async def read_acknowledgements(site: Site) -> dict[str, Acknowledgement]:
    """Return all acknowledgements of a space, by `name_of` their problems."""
    prefix = site.places.acknowledgements
    kvs, _ = await read_all(site.client, prefix, prefix=True)
    return {
        key.removeprefix(prefix).decode(errors="replace"): said
        for key, kv in kvs.items()
        if (said := decode_as(kv.value, Acknowledgement))
    }
