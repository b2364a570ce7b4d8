"""Acknowledgements of known problems, which are reported as notes until they get worse."""

from collections.abc import Mapping
from operator import le

import msgspec
from attrs import evolve

from coord.doctor.finding import Finding, Severity, Subject
from coord.recipes.mirror import read_all
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace

ACKNOWLEDGED_MS_MAX = 365 * DAY_MS
ONGOING_MS = DAY_MS  # by default, for a problem that is not a single event


class Acknowledgement(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored record that a person knows about one problem of one subject.

    Attributes:
        by: who acknowledged the problem.
        until_unix_ms: when the acknowledgement expires. The lease of its key ends a little later.
        extent: the extent of the finding when it was acknowledged.
        reason: an explanation to display with the problem.
    """

    by: str
    until_unix_ms: int
    extent: tuple[int, ...] = ()
    reason: str = ""


def problem_name(subject: Subject, problem: str, scope: str = "") -> str:
    """Return a name that stays the same while a problem lasts, such as "queue/mail/dead/send"."""
    return f"{subject.kind}/{subject.name}/{problem}" + (f"/{scope}" if scope else "")


def name_of(finding: Finding) -> str:
    """Return the name under which a problem is acknowledged, such as "queue/mail/dead"."""
    # The extent of dead jobs has a time, which already tells a new failure from a known one.
    scope = "" if finding.problem == "dead" else finding.scope
    return problem_name(finding.subject, finding.problem, scope)


def names_of(finding: Finding) -> list[str]:
    """Return the name of a problem, its name without a scope, and those of earlier releases."""
    is_queue_backlog = finding.problem == "waiting" and finding.subject.kind == "queue"
    former_problems = ("unserved", "deadlocked", "paused") if is_queue_backlog else ()
    problems = (finding.problem, *former_problems)
    return [name_of(finding), *(problem_name(finding.subject, problem) for problem in problems)]


def is_within(extent: tuple[int, ...], known: tuple[int, ...]) -> bool:
    """Tell whether a problem is no worse, and no newer, than it was known to be."""
    return len(extent) == len(known) and all(map(le, extent, known, strict=False))


def as_acknowledged(
    finding: Finding, stored: Mapping[str, Acknowledgement], now_unix_ms: int
) -> Finding:
    """Return a finding as a note if an acknowledgement covers it, and otherwise unchanged."""
    if not stored or not finding.problem or finding.severity is Severity.NOTE:
        return finding
    names = names_of(finding)
    if finding.problem == "suspended" and not finding.scope:
        # The console and the metrics count suspended jobs without reading their functions.
        names += [name for name in stored if name.startswith(f"{name_of(finding)}/")]
    for acknowledgement in filter(None, map(stored.get, names)):
        # Earlier releases stored no extent for the problems that now have a scope.
        is_covered = is_within(finding.extent, acknowledgement.extent) or (
            finding.problem == "waiting" and finding.scope and not acknowledgement.extent
        )
        if now_unix_ms < acknowledgement.until_unix_ms and is_covered:
            return evolve(
                finding,
                severity=Severity.NOTE,
                detail=acknowledgement.reason,
                acknowledged_by=acknowledgement.by,
            )
    return finding


async def read_acknowledgements(job_space: JobSpace) -> dict[str, Acknowledgement]:
    """Return all acknowledgements of a space, by `name_of` their problems."""
    prefix = job_space.places.acknowledgements
    kvs, _ = await read_all(job_space.client, prefix, prefix=True)
    return {
        key.removeprefix(prefix).decode(errors="replace"): acknowledgement
        for key, kv in kvs.items()
        if (acknowledgement := decode_as(kv.value, Acknowledgement))
    }
