"""The elected builds of a cluster, for `coord doctor`, the console and the metrics.

A build that a job computes is found by its keys in the job space. Other builds are listed under one
prefix. Each user sees the builds that it may read, and is told of the others.

A function can have thousands of builds, so their keys are read in bulk, and a job is looked up only
if it has not published its version.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import batched, groupby

from attrs import evolve, field, frozen

from coord.client import ops
from coord.client.large_reads import read_async, request_in_pages
from coord.doctor.finding import Finding, Severity, Subject, error, note, see, warning
from coord.durations import span_text
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply
from coord.recipes.builds.server_keys import view_id_of
from coord.recipes.builds.status import (
    BEHIND,
    BESIDE_RESULT,
    DELETED,
    LAST_REPORTS,
    LISTED,
    RESULT,
    ROLLBACK,
    SERVERS,
    Server,
    Status,
    decode_or_none,
)
from coord.recipes.mirror import PAGE_KEYS, read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import ask
from coord.recipes.progress import Progress, rolled_up
from coord.workers.builds.job_versions import BUILDER, ElectedAttempt
from coord.workers.builds.names import BuildName
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore

TASKS_MAX = 100  # reports of progress that are read of each build
NAMED_MAX = 5  # builds that one finding describes
STUCK_MS = 600_000  # a server with an old version is reported after that, even without a problem
BEHIND_ONLY = "behind"  # the problem of a view that has written only its key under BEHIND
UNREACHABLE = "unreachable"  # the problem of a view of which only the last report is left
_PROGRESS = b"progress/"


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
        job_id: the ID of the job that was its builder last; "" for none.
        job: that job, if it is still known and has not published the newest version.
        is_deleted: whether it was deleted, and no job has started to build it since.
    """

    prefix: bytes
    status: Status
    candidates: int = 0
    progress: Mapping[str, Progress] = field(factory=dict)
    servers: tuple[Server, ...] = ()
    function: str = ""
    job_id: str = ""
    job: JobStatus | None = None
    is_deleted: bool = False

    @property
    def name(self) -> str:
        """Its job function with the arguments, or else its prefix as text."""
        text = self.prefix.decode(errors="backslashreplace")
        return text.split("/")[-2] if self.function else text

    @property
    def has_arguments(self) -> bool:
        """Whether it is one of the builds of a function that takes arguments."""
        return self.function not in ("", self.name)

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
        """Return current, building, failing, given_up, stalled, unbuilt or deleted."""
        status = self.status
        if self.is_deleted:
            return "deleted"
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
    """Return the builds that jobs of this space compute, and those in the cluster's list.

    A deleted build is included only while a server still reports it.
    """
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
        job_builds = await _read_job_builds(jobs, job_builds_prefix)
        reports += [build for build in job_builds if build.servers or not build.is_deleted]
        prefixes -= {build.prefix for build in job_builds}
        denied.remove(job_builds_prefix)
    await with_each(sorted(prefixes), add_report)
    return Builds(tuple(sorted(reports, key=lambda report: report.name)), tuple(sorted(denied)))


async def read_report(jobs: JobStore, prefix: bytes) -> BuildReport | None:
    """Return a build, with its job if it has one; None if it does not exist."""
    if prefix.startswith(jobs.places.builds):
        builds = await _read_job_builds(jobs, prefix)
        return next((build for build in builds if build.prefix == prefix), None)
    report = await _read_build_keys(jobs.client, prefix)
    return report if report.status != Status() else None


async def _read_job_builds(jobs: JobStore, prefix: bytes) -> list[BuildReport]:
    """Return the builds of jobs whose keys begin with `prefix`, as of one revision."""
    root = jobs.places.builds
    scan = request_in_pages(
        Range(prefix, range_end=ops.prefix_end(prefix), keys_only=True), PAGE_KEYS
    )
    listing = await read_async(partial(ask, jobs.client), scan)
    kvs = {kv.key: kv for kv in listing.kvs}
    # The other values are results, of up to 1 MiB each.
    described = (RESULT + b"/", BUILDER, SERVERS, BEHIND, _PROGRESS)
    keys = (key for key in kvs if key.removeprefix(root).partition(b"/")[2].startswith(described))
    for batch in batched(list(keys), TXN_OPS_MAX, strict=False):
        reply = await jobs.client.txn(
            success=[ops.get(key, revision=listing.revision) for key in batch]
        )
        kvs |= {
            kv.key: kv for part in reply.replies if isinstance(part, RangeReply) for kv in part.kvs
        }

    def name_of(key: bytes) -> bytes:
        return key.removeprefix(root).partition(b"/")[0]

    reports = []
    unpublished = []
    for name, build_keys in groupby(kvs, name_of):
        build_prefix = root + name + b"/"
        own = {key: kvs[key] for key in build_keys}
        report = _decode_report(build_prefix, own)
        builder_kv = own.get(build_prefix + BUILDER)
        builder = decode_or_none(builder_kv, ElectedAttempt)
        is_deleted = build_prefix + DELETED in own and not (builder or report.status.version)
        if not (builder or is_deleted) and report == BuildReport(build_prefix, Status()):
            continue
        function = BuildName.parse(name.decode(errors="replace")).function
        job_id = builder.job if builder else ""
        report = evolve(report, function=function, job_id=job_id, is_deleted=is_deleted)
        # A version that is newer than the election and the last rollback is the builder's own.
        events = filter(None, (builder_kv, own.get(build_prefix + ROLLBACK)))
        if builder and report.status.revision <= max(kv.mod_revision for kv in events):
            unpublished.append(report)
        else:
            reports.append(report)

    async def add_job(report: BuildReport) -> BuildReport:
        return evolve(report, job=await jobs.find(report.job_id))

    return reports + await with_each(unpublished, add_job)


async def read_build(client: KeyStore, prefix: bytes) -> BuildReport | None:
    """Return a build; None if it was deleted, or may not be read. One request."""
    with if_permitted():
        report = await _read_build_keys(client, prefix)
        return report if report.status != Status() else None
    return None


async def _read_build_keys(client: KeyStore, prefix: bytes) -> BuildReport:
    """Read the status, progress and servers of a build in one transaction."""
    reads = [
        ops.get(prefix + b"line/", prefix=True, count_only=True),
        ops.get(prefix + _PROGRESS, prefix=True, limit=TASKS_MAX),
        ops.get(prefix + BEHIND, prefix=True),
        ops.get(prefix + SERVERS, prefix=True),
        ops.get(prefix + RESULT, keys_only=True),
        *(ops.get(prefix + name) for name in BESIDE_RESULT),
    ]
    replies = (await client.txn(success=reads)).replies
    candidates, *others = (reply for reply in replies if isinstance(reply, RangeReply))
    kvs = {kv.key: kv for reply in others for kv in reply.kvs}
    return _decode_report(prefix, kvs, candidates.count)


def _decode_report(
    prefix: bytes, kvs: Mapping[bytes, KeyValue], candidates: int = 0
) -> BuildReport:
    def under(folder: bytes) -> list[KeyValue]:
        return [kv for key, kv in kvs.items() if key.startswith(prefix + folder)]

    progress = {
        kv.key.removeprefix(prefix + _PROGRESS).decode(errors="replace"): report
        for kv in under(_PROGRESS)[:TASKS_MAX]
        if (report := decode_or_none(kv, Progress)) is not None
    }
    servers = _decode_servers(prefix, under(SERVERS), under(BEHIND))
    return BuildReport(prefix, Status.of(prefix, kvs), candidates, progress, servers)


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
    grouped = dict[tuple[str, str], list[Finding]]()
    for build in builds.reports:
        for finding in _check_build(build, now_unix_ms):
            if build.has_arguments:
                grouped.setdefault((build.function, finding.problem), []).append(finding)
            else:
                yield finding
    for (function, problem), findings in grouped.items():
        yield _merge_findings(function, problem, findings)


def _check_build(build: BuildReport, now_unix_ms: int) -> Iterator[Finding]:
    status = build.status
    subject = Subject("build", build.name)
    problem = build.state(now_unix_ms)
    version = _describe_current_version(status, now_unix_ms)
    if stuck := build.stuck_servers(now_unix_ms):
        text = f"{_describe_stuck_servers(stuck)}; {version}"
        yield warning(subject, text).named("behind", status.revision)
    if build.unreachable_servers():
        finding = warning(subject, _describe_unreachable_servers(build))
        yield finding.named(UNREACHABLE, status.revision)
    if problem not in ("current", "building", "deleted"):
        text = f"{_describe_problem(build, problem, now_unix_ms)}; {version}"
        make_finding = error if status.is_given_up or not status.version else warning
        yield make_finding(subject, text, status.error).named(problem, status.revision)


def _merge_findings(function: str, problem: str, findings: list[Finding]) -> Finding:
    """Return one finding for a function's builds. Their names are user data, so only details."""
    symptom = {
        "behind": "servers cannot use the newest version",
        UNREACHABLE: "unreachable servers may still use an old version",
        "failing": "the last job failed",
    }.get(problem, "no job is computing a version")
    has_error = any(finding.severity is Severity.ERROR for finding in findings)
    detail = "\n".join(f"{each.subject.name}: {each.summary}" for each in findings[:NAMED_MAX])
    return (error if has_error else warning)(
        Subject("build", function),
        f"for {len(findings)} of its builds, {symptom}",
        detail,
        remedy=see(f"build list {function}"),
    ).named(problem, len(findings), max(finding.extent[0] for finding in findings))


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
