"""Tells apart the kinds of errors behind an alert. Pure functions.

Errors differ by their function, line, class and codes. The rest of their text often quotes the
input, so it never counts.
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterable

import msgspec

from coord.doctor.cluster_findings import DISK_SPACE, own_statuses
from coord.doctor.finding import Subject
from coord.workers.doctor.acknowledgements import problem_name
from coord.workers.doctor.facts import Facts
from coord.workers.jobs.lifecycle.error_kinds import class_and_codes, kind_of_error

KINDS_MAX = 50  # per alert


def find_kinds(facts: Facts) -> dict[str, set[str]]:
    """Return the hashes of the kinds of errors, by the names of the alerts that have some."""
    kinds = defaultdict[str, set[str]](set)
    for queue in facts.queues:
        for function, part in queue.by_function.items():
            name = problem_name(Subject("queue", queue.view.name), "dead", function)
            kinds[name] = {_hash_error(group.origin, group.text) for group in part.dead_groups}
    for pipeline, run in facts.runs.failed:
        for stage, cause in (run.causes or {"": run.cause}).items():
            # The part before the colon names and counts jobs, so it differs between equal failures.
            text = kind_of_error(stage, cause.partition(": ")[2] or cause).text
            kinds[problem_name(Subject("pipeline", pipeline), "failed")].add(
                _hash_error(stage, text)
            )
    for finding in facts.flows:
        if finding.problem == "suspended":  # its detail has the line, but not the error's message
            name = problem_name(finding.subject, finding.problem, finding.scope)
            kinds[name].add(hash_of(finding.detail))
    for status in own_statuses(facts.members):
        # A full disk is still filling, so that freeing a little space brings no new error.
        is_full = "no_space" in dict(status.machine.troubles)
        name = problem_name(Subject("member", status.name), "", DISK_SPACE)
        kinds[name] = {"filling", "full"} if is_full else {"filling"}
    return dict(kinds)


def limit_kinds(kinds: Iterable[str]) -> tuple[str, ...]:
    """Return the kinds as an alert stores them. If there are too many, they count as unknown."""
    distinct = sorted(set(kinds))
    return tuple(distinct) if len(distinct) <= KINDS_MAX else ()


def hash_of(*parts: str) -> str:
    """Return a short hash. Records store it instead of text that may contain user data."""
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:12]


def _hash_error(source: str, text: str) -> str:
    exception_name, *codes = class_and_codes(text)
    return hash_of(source, exception_name.removesuffix(": "), *codes)
