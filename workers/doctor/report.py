"""The report of `coord doctor`: as text, as JSON, and as an archive to pass on.

Without `with_values`, it contains no user data: no arguments, results, causes, messages or reasons.
It does contain the names of queues, jobs, limits, schedules, pipelines, workers and members.
"""

import io
import json
import platform
import sys
import tarfile
from collections.abc import Iterator, Sequence
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

import msgspec

from coord.doctor.cluster_findings import own_statuses, tolerance_text
from coord.version import VERSION
from coord.workers.doctor.facts import Facts, QueueFacts
from coord.workers.doctor.findings import Finding, is_healthy
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.overview.text import as_json, member_json
from coord.workers.overview.values import Rates

PACKAGES = ("attrs", "click", "cronsim", "msgspec", "pyzmq", "rich", "structlog", "uvloop")
FOLDER = "coord-doctor"


def lines(found: Sequence[Finding], *, with_values: bool) -> Iterator[str]:
    """Yield the findings as lines of text."""
    for finding in found:
        acknowledged_text = (
            f" (acknowledged by {finding.acknowledged_by})" if finding.acknowledged_by else ""
        )
        indent = "  " if finding.cause else ""
        yield (
            f"{finding.severity.value:8} {indent}{finding.about}: {finding.text}{acknowledged_text}"
        )
        if with_values:
            yield from (f"{'':9}{line}" for line in finding.detail.splitlines())
    noun = "finding" if len(found) == 1 else "findings"
    yield "nothing is wrong" if is_healthy(list(found)) else f"{len(found)} {noun}"


def document(
    facts: Facts, found: Sequence[Finding], endpoints: str | None, *, with_values: bool
) -> dict[str, Any]:
    """Return the whole report, for JSON."""
    overview = None
    if facts.overview is not None:
        overview = as_json(facts.overview, Rates({}, {}))
        del overview["members"], overview["listed"]
        if not with_values:
            _redact(overview)
    return {
        "unix_ms": facts.unix_ms,
        "healthy": is_healthy(list(found)),
        "findings": [_finding_json(finding, with_values=with_values) for finding in found],
        "here": here(endpoints),
        "members": [member_json(member) for member in facts.members],
        "tolerance": tolerance_text(own_statuses(facts.members), facts.cluster.listed),
        "listed": [msgspec.to_builtins(state) for state in facts.cluster.listed],
        "clocks": {
            name: {"ahead_ms": round(reading.ahead_ms, 1), "within_ms": round(reading.within_ms, 1)}
            for name, reading in facts.cluster.clocks.items()
        },
        "hashes": {
            name: {"revision": reply.of_revision, "digest": reply.digest.hex()}
            for name, reply in facts.cluster.hashes.items()
        },
        "trouble": facts.store_error,
        "read_ms": [round(took_ms, 3) for took_ms in facts.read_ms],
        "keys": facts.counts,
        "due_unix_ms": facts.due_unix_ms,
        "overview": overview,
        "queues": [_queue_json(queue, with_values=with_values) for queue in facts.queues],
        "limits": [
            {
                "name": limit.name,
                "rule": None if limit.rule is None else msgspec.to_builtins(limit.rule),
                "admitted": limit.admitted,
                **({} if limit.units is None else {"units": limit.units}),
                "waiting": limit.waiting_count,
                "room": limit.room,
            }
            for limit in facts.limits
        ],
    }


def here(endpoints: str | None) -> dict[str, Any]:
    """Return the versions, platform, host and endpoints of this process, for JSON."""
    return {
        "version": VERSION,
        "python": sys.version,
        "platform": platform.platform(),
        "machine": platform.machine(),
        "host": platform.node(),
        "endpoints": endpoints or "",
        "packages": {name: _installed_version(name) for name in PACKAGES},
    }


def write_archive(path: Path, text: Sequence[str], report: dict[str, Any]) -> None:
    """Write report.txt and one JSON file per part of the report into a .tar.gz.

    Raises:
        OSError: the file cannot be written.
    """
    with tarfile.open(path, "w:gz") as archive:
        _add_file(archive, "report.txt", "\n".join(text) + "\n", report["unix_ms"])
        for name, part in report.items():
            if isinstance(part, dict | list):
                json_text = json.dumps(part, indent=1, sort_keys=True) + "\n"
                _add_file(archive, f"{name}.json", json_text, report["unix_ms"])


def _add_file(archive: tarfile.TarFile, name: str, text: str, unix_ms: int) -> None:
    data = text.encode()
    entry = tarfile.TarInfo(f"{FOLDER}/{name}")
    entry.size = len(data)
    entry.mtime = unix_ms // 1000
    entry.mode = 0o644
    archive.addfile(entry, io.BytesIO(data))


def _finding_json(finding: Finding, *, with_values: bool) -> dict[str, str]:
    fields = {
        "severity": finding.severity.value,
        "about": finding.about,
        "text": finding.text,
    }
    optional_fields = {"problem": finding.problem, "acknowledged_by": finding.acknowledged_by}
    optional_fields["cause"] = finding.cause
    fields |= {field: value for field, value in optional_fields.items() if value}
    return fields | ({"detail": finding.detail} if with_values else {})


def _queue_json(queue: QueueFacts, *, with_values: bool) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "name": queue.view.name,
        "counts": {state.value: count for state, count in queue.view.counts.items()},
        "shut_by": sorted(queue.view.shut),
        "limit": queue.view.limit,
        "served_by": list(queue.served_by),
        "oldest": None if queue.oldest is None else _job_json(queue.oldest, with_values),
        "dead": [_job_json(status, with_values) for status in queue.dead],
    }
    return fields


def _job_json(status: JobStatus, with_values: bool) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "id": str(status.id),
        "name": status.name,
        "attempt": status.attempt,
        "created_unix_ms": status.created_unix_ms,
    }
    if with_values:
        fields["job"] = None if status.job is None else repr(status.job)
        fields["ending"] = None if status.ending is None else repr(status.ending)
    return fields


def _redact(overview: dict[str, Any]) -> None:
    """Remove the texts of users and jobs from the JSON of an overview, in place."""
    for progress in overview["progress"].values():
        progress["message"] = ""
    for group in overview["errors"]:
        group["text"] = ""
    for queue in overview["queues"]:
        queue["shut"] = sorted(queue["shut"])
    for run in overview["pipelines"]:
        run.pop("cause", None)
        for stage in run["stages"].values():
            stage.pop("cause", None)
            stage.pop("opened_by", None)
    for worker in overview["workers"]:
        worker.pop("tags", None)


def _installed_version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return ""
