"""Tells apart the kinds of errors behind an alert. Pure functions."""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.doctor.cluster_findings import DISK_SPACE, own_statuses
from coord.workers.alerts.alert import Alert
from coord.workers.doctor.acknowledgements import problem_name
from coord.workers.doctor.facts import Facts
from coord.workers.jobs.lifecycle.error_kinds import class_and_codes, kind_of_error
from coord.workers.pipelines.run import Run

UNGROUPED_MAX = 2  # per source, exception class and error code
ERRORS_MAX = 50  # per alert


@frozen
class Error:
    """Failures with one kind of error.

    Attributes:
        source: where the error was raised.
        text: its line, without the parts that vary.
        count: the number of failures.
        unix_ms: when the last one happened.
    """

    source: str
    text: str
    count: int = 1
    unix_ms: int = 0


def find_errors(facts: Facts) -> dict[str, list[Error]]:
    """Return the errors behind the alerts that have some, by the names of those alerts."""
    errors = defaultdict[str, list[Error]](list)
    for queue in facts.queues:
        for function, part in queue.by_function.items():
            errors[problem_name(f"queue {queue.view.name}", "dead", function)] = [
                Error(group.origin, group.text, group.dead, group.last_unix_ms)
                for group in part.dead_groups
            ]
    for pipeline, run in facts.runs.failed:
        errors[problem_name(f"pipeline {pipeline}", "failed")] = list(_iter_run_errors(run))
    for finding in facts.flows:
        if finding.problem == "suspended":
            name = problem_name(finding.about, finding.problem, finding.scope)
            errors[name].append(Error(finding.detail, ""))
    for status in own_statuses(facts.members):
        # A full disk is still filling, so that freeing a little space brings no new error.
        states = (
            ("filling", "full") if "no_space" in dict(status.machine.troubles) else ("filling",)
        )
        name = problem_name(f"member {status.name}", "", DISK_SPACE)
        errors[name] = [Error(state, "") for state in states]
    return dict(errors)


def with_errors(alerts: Mapping[str, Alert], errors: Mapping[str, list[Error]]) -> dict[str, Alert]:
    """Return the alerts with their `errors`."""
    return {
        name: replace(alert, errors=select_kinds(errors[name])) if name in errors else alert
        for name, alert in alerts.items()
    }


def select_kinds(errors: Iterable[Error]) -> tuple[str, ...]:
    """Return the hashes of the kinds of errors whose appearance is a new problem.

    A message that quotes its input makes each failure a kind of its own. So of the kinds that have
    occurred only once, only the oldest of each source, exception class and error code count.
    """
    counts = Counter[tuple[str, str]]()
    for error in sorted(errors, key=lambda error: error.unix_ms):
        counts[error.source, error.text] += error.count
    singles = Counter[tuple[str, ...]]()
    kinds = []
    for (source, text), count in counts.items():
        family = source, *class_and_codes(text)
        singles[family] += count == 1
        if count > 1 or singles[family] <= UNGROUPED_MAX:
            kinds.append(hash_of(source, text))
    return tuple(sorted(kinds[-ERRORS_MAX:]))


def hash_of(*parts: str) -> str:
    """Return a short hash. Records store it instead of text that may contain user data."""
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:12]


def _iter_run_errors(run: Run) -> Iterator[Error]:
    """Yield the error of each failed stage, or that of the run if no stage has failed."""
    for stage, cause in (run.causes or {"": run.cause}).items():
        # The part before the colon names and counts jobs, so it differs between equal failures.
        line = cause.partition(": ")[2] or cause
        unix_ms = run.stages[stage].since_unix_ms if stage else run.ended_unix_ms
        yield Error(stage, kind_of_error(stage, line).text, unix_ms=unix_ms)
