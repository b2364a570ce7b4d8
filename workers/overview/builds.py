"""The elected builds of a cluster, for `coord doctor`, the console and the metrics.

Builds belong to no job space. Their builders list them under one prefix, and each user sees those
that it may read, and is told of the others.
"""

import shlex
from collections.abc import Iterator, Mapping

import msgspec
from attrs import field, frozen

from coord.client import ops
from coord.diagnostics.finding import Finding, error, note, warning
from coord.durations import span_text
from coord.protocol.requests import RangeReply
from coord.recipes.builds.status import BEHIND, BESIDE_RESULT, LISTED, RESULT, WANTED, Status
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.progress import Progress, rolled_up
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.role_fallback import if_permitted

TASKS_MAX = 100  # reports of progress that are read of each build
VIEWS_MAX = 3  # that are named as behind


@frozen
class BuildReport:
    """One build.

    Attributes:
        prefix: begins its keys.
        status: its version, and the attempts at the next.
        candidates: how many compute or wait in line, also those that record no attempt.
        progress: the first reports under `progress/` of its prefix, by task.
        behind: how many views fail to receive or load the newest version.
        first_behind: the names of some of them, each with its cause.
    """

    prefix: bytes
    status: Status
    candidates: int = 0
    progress: Mapping[str, Progress] = field(factory=dict)
    behind: int = 0
    first_behind: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The prefix as text."""
        return self.prefix.decode(errors="backslashreplace")

    @property
    def share_done(self) -> float | None:
        """The progress of all its tasks, from 0 to 1; None if that is unknown."""
        progress = rolled_up(self.progress.values())
        return min(1.0, progress.done / progress.total) if progress.total else None

    def state(self, now_unix_ms: int) -> str:
        """Return "current" or "building", or else its problem."""
        status = self.status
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


async def read_builds(client: KeyStore) -> Builds:
    """Return the listed builds."""
    reports, denied = list[BuildReport](), {LISTED}

    async def look(prefix: bytes) -> None:
        with if_permitted():
            reports.extend(filter(None, [await _read_build(client, prefix)]))
            return
        denied.add(prefix)

    with if_permitted():
        listed, _ = await read_all(client, LISTED, prefix=True)
        denied.clear()
        await with_each([key.removeprefix(LISTED) for key in listed], look)
    return Builds(tuple(sorted(reports, key=lambda it: it.prefix)), tuple(sorted(denied)))


async def read_build(client: KeyStore, prefix: bytes) -> BuildReport | None:
    """Return a build; None if it was deleted, or may not be read. One request."""
    with if_permitted():
        return await _read_build(client, prefix)
    return None


async def _read_build(client: KeyStore, prefix: bytes) -> BuildReport | None:
    tasks = prefix + b"progress/"
    reads = [
        ops.get(prefix + b"line/", prefix=True, count_only=True),
        ops.get(tasks, prefix=True, limit=TASKS_MAX),
        ops.get(prefix + BEHIND, prefix=True, count_only=True),
        ops.get(prefix + BEHIND, prefix=True, limit=VIEWS_MAX),
        ops.get(prefix + RESULT, keys_only=True),
        *(ops.get(prefix + name) for name in BESIDE_RESULT),
    ]
    replies = (await client.txn(success=reads)).replies
    line, reports, behind, views, *keys = (each for each in replies if isinstance(each, RangeReply))
    status = Status.of(prefix, {kv.key: kv for each in keys for kv in each.kvs})
    if status == Status():
        return None
    progress = {}
    for kv in reports.kvs:
        try:
            report = msgspec.json.decode(kv.value, type=Progress)
        except UNREADABLE:
            continue  # not a report
        progress[kv.key.removeprefix(tasks).decode(errors="replace")] = report
    named = sorted(kv.value.decode(errors="replace") for kv in views.kvs)
    return BuildReport(prefix, status, line.count, progress, behind.count, tuple(named))


def build_findings(builds: Builds, now_unix_ms: int) -> Iterator[Finding]:
    """Yield the builds whose next version does not come, and those that could not be checked."""
    for prefix in builds.denied:
        name = prefix.decode(errors="backslashreplace")
        about, was = ("builds", "were") if prefix == LISTED else (f"build {name}", "was")
        grant = f"coord role grant ROLE read --prefix {shlex.quote(name)}"
        yield note(about, f"{was} not checked: this user may not read {name}; as root, run {grant}")
    for build in builds.reports:
        status, problem = build.status, build.state(now_unix_ms)
        if build.behind:
            text = f"{_behind(build)}; {_in_use(status, now_unix_ms)}"
            yield warning(f"build {build.name}", text).named("behind", status.revision)
        if problem in ("current", "building"):
            continue
        text = f"{_trouble(build, problem, now_unix_ms)}; {_in_use(status, now_unix_ms)}"
        say = error if status.is_given_up or not status.version else warning
        yield say(f"build {build.name}", text, status.error).named(problem, status.revision)


def _behind(build: BuildReport) -> str:
    views = "1 view" if build.behind == 1 else f"{build.behind} views"
    more = " and others" if build.behind > len(build.first_behind) else ""
    return f"{views} cannot use the newest version: {', '.join(build.first_behind)}{more}"


def _trouble(build: BuildReport, problem: str, now_unix_ms: int) -> str:
    status, attempt = build.status, build.status.attempt
    if attempt is None or problem == "unbuilt":
        return "a version is wanted, and no builder runs"
    if problem == "given_up":
        again = shlex.join(("coord", "put", build.name + WANTED.decode(), ""))
        lost = f"was given up after the loss of {status.crashes} builders, last {attempt.builder}"
        return f"{lost} (to try again: {again})"
    if problem == "stalled":
        running = span_text(status.running_ms(now_unix_ms))
        usual = f", and the last took {span_text(took)}" if (took := status.stamp.took_ms) else ""
        return f"seems to hang: {attempt.builder} has computed for {running}{usual}"
    kind = status.error.partition(":")[0]  # the rest may be data of users
    if status.is_running:
        return f"has failed with {kind}, and {attempt.builder} is at attempt {attempt.number}"
    nobody = "" if build.candidates else ", and no builder runs"
    return f"has failed with {kind} after attempt {attempt.number} by {attempt.builder}{nobody}"


def _in_use(status: Status, now_unix_ms: int) -> str:
    if not status.version:
        return "there is no version"
    if not status.stamp.unix_ms:
        return f"version {status.version} stays in use"
    return f"version {status.version} is {span_text(now_unix_ms - status.stamp.unix_ms)} old"
