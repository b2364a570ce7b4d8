"""The elected builds of a cluster, for `coord doctor`, the console and the metrics.

A build that a job computes is found by its keys in the job space. Other builds are listed under one
prefix. Each user sees the builds that it may read, and is told of the others.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping

import msgspec
from attrs import evolve, field, frozen

from coord.client import ops
from coord.doctor.finding import Finding, Subject, error, note, warning
from coord.durations import span_text
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.builds.server_keys import view_id_of
from coord.recipes.builds.status import (
    BEHIND,
    BESIDE_RESULT,
    LAST_REPORTS,
    LISTED,
    RESULT,
    SERVERS,
    Server,
    Status,
    decode_or_none,
)
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.progress import Progress, rolled_up
from coord.workers.builds.job_versions import BUILDER, ElectedAttempt
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore

TASKS_MAX = 100  # reports of progress that are read of each build
STUCK_MS = 600_000  # a server with an old version is reported after that, even without a problem
BEHIND_ONLY = "behind"  # the problem of a view that has written only its key under BEHIND
UNREACHABLE = "unreachable"  # the problem of a view of which only the last report is left


@frozen
class BuildReport:
    """The state of one elected build, and of the servers that use its result.

    Attributes:
        prefix: the prefix of its keys.
        status: its version, and the attempts at the next.
        candidates: the number of running and waiting builders, even if they record no attempt.
        progress: the first reports under `progress/` of its prefix, by task.
        servers: the open views, by name. Those of 0.7.0 appear only while they have a problem.
        function: the job function that computes it; "" if it is not computed by a job.
        job: the job that was its builder last, if that is still known.
    """

    prefix: bytes
    status: Status
    candidates: int = 0
    progress: Mapping[str, Progress] = field(factory=dict)
    servers: tuple[Server, ...] = ()
    function: str = ""
    job: JobStatus | None = None

    @property
    def name(self) -> str:
        """The name of its job function, or else its prefix as text."""
        return self.function or self.prefix.decode(errors="backslashreplace")

    @property
    def share_done(self) -> float | None:
        """The progress of all its tasks, from 0 to 1; None if that is unknown."""
        progress = rolled_up(self.progress.values())
        return min(1.0, progress.done / progress.total) if progress.total else None

    def stuck_servers(self, now_unix_ms: int) -> list[Server]:
        """Return the servers that fail to load the newest version, or are long overdue."""
        is_overdue = 0 < self.status.stamp.unix_ms < now_unix_ms - STUCK_MS
        return [
            server
            for server in self.servers
            if server.problem != UNREACHABLE
            and (server.problem or (is_overdue and server.version not in (0, self.status.version)))
        ]

    def unreachable_servers(self) -> list[Server]:
        """Return the servers that stopped reporting before they had the newest version."""
        return [
            server
            for server in self.servers
            if server.problem == UNREACHABLE and server.version != self.status.version
        ]

    def state(self, now_unix_ms: int) -> str:
        """Return "current", "building", "failing", "given_up", "stalled" or "unbuilt"."""
        status = self.status
        if self.job is not None and self.job.state is State.DEAD:
            return "failing"
        if self.job is not None and self.job.state not in ENDED:
            return "building"
        if status.is_given_up:
            return "given_up"
        if status.is_slow(now_unix_ms):
            return "stalled"
        if status.error:
            return "failing"
        if status.is_due:
            return "building" if self.candidates else "unbuilt"
        return "current"  # also while a single call is elected, which may be long in advance


@frozen
class Builds:
    """The listed builds, as one user finds them.

    Attributes:
        reports: those that exist and may be read, by prefix.
        denied: the prefixes that may not be read: those of builds, or that of their list.
    """

    reports: tuple[BuildReport, ...] = ()
    denied: tuple[bytes, ...] = ()


async def read_builds(jobs: JobStore) -> Builds:
    """Return the builds that jobs of this space compute, and those in the cluster's list."""
    job_builds_prefix = jobs.places.builds
    reports = list[BuildReport]()
    denied = {LISTED, job_builds_prefix}
    prefixes = set[bytes]()

    async def add_report(prefix: bytes) -> None:
        with if_permitted():
            reports.extend(filter(None, [await read_report(jobs, prefix)]))
            return
        denied.add(prefix)

    with if_permitted():
        listed, _ = await read_all(jobs.client, LISTED, prefix=True)
        denied.remove(LISTED)
        prefixes.update(key.removeprefix(LISTED) for key in listed)
    with if_permitted():
        start = job_builds_prefix
        end = ops.prefix_end(job_builds_prefix)
        while first_kv := only(await jobs.client.get(start, range_end=end, limit=1)):
            prefix = (
                job_builds_prefix
                + first_kv.key.removeprefix(job_builds_prefix).partition(b"/")[0]
                + b"/"
            )
            prefixes.add(prefix)
            start = ops.prefix_end(prefix)
        denied.remove(job_builds_prefix)
    await with_each(sorted(prefixes), add_report)
    return Builds(tuple(sorted(reports, key=lambda report: report.name)), tuple(sorted(denied)))


async def read_report(jobs: JobStore, prefix: bytes) -> BuildReport | None:
    """Return a build, with its job if it has one; None if it does not exist."""
    report = await _read_build_keys(jobs.client, prefix)
    if not prefix.startswith(jobs.places.builds):
        return report if report.status != Status() else None
    builder = decode_or_none(only(await jobs.client.get(prefix + BUILDER)), ElectedAttempt)
    if builder is None and report == BuildReport(prefix, Status()):
        return None
    function = prefix.removeprefix(jobs.places.builds).removesuffix(b"/").decode(errors="replace")
    return evolve(report, function=function, job=await jobs.find(builder.job) if builder else None)


async def read_build(client: KeyStore, prefix: bytes) -> BuildReport | None:
    """Return a build; None if it was deleted, or may not be read. One request."""
    with if_permitted():
        report = await _read_build_keys(client, prefix)
        return report if report.status != Status() else None
    return None


async def _read_build_keys(client: KeyStore, prefix: bytes) -> BuildReport:
    """Read the status, progress and servers of a build in one transaction."""
    progress_prefix = prefix + b"progress/"
    reads = [
        ops.get(prefix + b"line/", prefix=True, count_only=True),
        ops.get(progress_prefix, prefix=True, limit=TASKS_MAX),
        ops.get(prefix + BEHIND, prefix=True),
        ops.get(prefix + SERVERS, prefix=True),
        ops.get(prefix + RESULT, keys_only=True),
        *(ops.get(prefix + name) for name in BESIDE_RESULT),
    ]
    replies = (await client.txn(success=reads)).replies
    candidates, reports, behind, servers, *status_replies = (
        reply for reply in replies if isinstance(reply, RangeReply)
    )
    status = Status.of(prefix, {kv.key: kv for reply in status_replies for kv in reply.kvs})
    progress = {}
    for kv in reports.kvs:
        try:
            report = msgspec.json.decode(kv.value, type=Progress)
        except UNREADABLE:
            continue  # not a report
        progress[kv.key.removeprefix(progress_prefix).decode(errors="replace")] = report
    return BuildReport(
        prefix, status, candidates.count, progress, _decode_servers(prefix, servers.kvs, behind.kvs)
    )


def _decode_servers(
    prefix: bytes, reports: Iterable[KeyValue], behind: Iterable[KeyValue]
) -> tuple[Server, ...]:
    """Return the servers of a build, sorted by name.

    A server for which only the last report remains is marked as unreachable.
    """
    by_id = {
        view_id_of(kv.key): Server(kv.value.decode(errors="replace"), 0, BEHIND_ONLY)
        for kv in behind
    }
    for kv in reports:
        server = decode_or_none(kv, Server)
        if server is None:
            continue
        if kv.key.startswith(prefix + LAST_REPORTS):
            by_id.setdefault(view_id_of(kv.key), Server(server.name, server.version, UNREACHABLE))
        else:
            by_id[view_id_of(kv.key)] = server
    return tuple(sorted(by_id.values(), key=lambda server: server.name))


def build_findings(builds: Builds, now_unix_ms: int) -> Iterator[Finding]:
    """Yield findings for failing, stalled and unreadable builds, and for outdated servers."""
    for prefix in builds.denied:
        name = prefix.decode(errors="backslashreplace")
        about, verb = (
            (Subject("builds"), "were") if prefix == LISTED else (Subject("build", name), "was")
        )
        grant = f"coord role grant ROLE read --prefix {shlex.quote(name)}"
        yield note(
            about, f"{verb} not checked: this user may not read {name}; as root, run {grant}"
        )
    for build in builds.reports:
        status = build.status
        problem = build.state(now_unix_ms)
        if stuck := build.stuck_servers(now_unix_ms):
            text = (
                f"{_describe_stuck_servers(stuck)}; "
                f"{_describe_current_version(status, now_unix_ms)}"
            )
            yield warning(Subject("build", build.name), text).named("behind", status.revision)
        if build.unreachable_servers():
            finding = warning(Subject("build", build.name), _describe_unreachable_servers(build))
            yield finding.named(UNREACHABLE, status.revision)
        if problem in ("current", "building"):
            continue
        text = (
            f"{_describe_problem(build, problem, now_unix_ms)}; "
            f"{_describe_current_version(status, now_unix_ms)}"
        )
        make_finding = error if status.is_given_up or not status.version else warning
        yield make_finding(Subject("build", build.name), text, status.error).named(
            problem, status.revision
        )


def _describe_stuck_servers(stuck: list[Server]) -> str:
    def describe(server: Server) -> str:
        version = f" on version {server.version}" if server.version else ""
        problem = "" if server.problem == BEHIND_ONLY else f" ({server.problem or 'still loading'})"
        return server.name + version + problem

    count = "1 server" if len(stuck) == 1 else f"{len(stuck)} servers"
    return f"{count} cannot use the newest version: {', '.join(map(describe, stuck))}"


def _describe_unreachable_servers(build: BuildReport) -> str:
    servers = ", ".join(
        f"{server.name} on version {server.version}" if server.version else server.name
        for server in build.unreachable_servers()
    )
    keys = shlex.quote((build.prefix + LAST_REPORTS).decode(errors="backslashreplace"))
    return (
        f"unreachable servers may still use an old or withdrawn version: {servers}; the newest is "
        f"{build.status.version}. If these processes no longer exist, run coord del --prefix {keys}"
    )


def _describe_problem(build: BuildReport, problem: str, now_unix_ms: int) -> str:
    status = build.status
    attempt = build.status.attempt
    if build.job is not None and problem == "failing":
        return f"its last job failed (see coord job show {build.job.id})"
    if build.function:
        return f"no job is computing a version (run coord build rebuild {build.name})"
    if attempt is None or problem == "unbuilt":
        return "a rebuild was requested, but no builder is running"
    if problem == "given_up":
        rebuild_command = shlex.join(("coord", "build", "rebuild", build.name))
        summary = (
            f"stopped retrying after {status.crashes} builders were lost, most recently"
            f" {attempt.builder}"
        )
        return f"{summary} (to try again: {rebuild_command})"
    if problem == "stalled":
        running = span_text(status.running_ms(now_unix_ms))
        took_ms = status.stamp.took_ms
        usual = f", and the previous build took {span_text(took_ms)}" if took_ms else ""
        return f"seems to hang: {attempt.builder} has been building for {running}{usual}"
    error_type = status.error.partition(":")[0]  # the rest may be data of users
    if status.is_running:
        return f"has failed with {error_type}, and {attempt.builder} is at attempt {attempt.number}"
    no_builder_text = "" if build.candidates else ", and no builder is running"
    return (
        f"has failed with {error_type} after attempt {attempt.number} "
        f"by {attempt.builder}{no_builder_text}"
    )


def _describe_current_version(status: Status, now_unix_ms: int) -> str:
    if not status.version:
        return "there is no version"
    if not status.stamp.unix_ms:
        return f"version {status.version} stays in use"
    return f"version {status.version} is {span_text(now_unix_ms - status.stamp.unix_ms)} old"
