"""The elected builds of a cluster, for `coord doctor`, the console and the metrics.

Builds belong to no job space. Their builders list them under one prefix, and each user sees those
that it may read.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from functools import partial

import msgspec
from attrs import field, frozen

from coord.client import ops
from coord.diagnostics.finding import Finding, error, warning
from coord.durations import span_text
from coord.errors import ErrorCode, Refused
from coord.protocol.requests import RangeReply
from coord.recipes.builds.status import BESIDE_RESULT, LISTED, RESULT, WANTED, Status
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.progress import Progress, rolled_up
from coord.workers.jobs.concurrently import with_each

TASKS_MAX = 100  # reports of progress that are read of each build


@frozen
class BuildReport:
    """One build.

    Attributes:
        prefix: begins its keys.
        status: its version, and the attempts at the next.
        candidates: how many compute or wait in line, also those that record no attempt.
        progress: the first reports under `progress/` of its prefix, by task.
    """

    prefix: bytes
    status: Status
    candidates: int = 0
    progress: Mapping[str, Progress] = field(factory=dict)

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


async def read_builds(client: KeyStore) -> tuple[BuildReport, ...]:
    """Return the listed builds that exist and may be read, by prefix."""
    try:
        listed, _ = await read_all(client, LISTED, prefix=True)
    except Refused as refusal:
        if refusal.code is not ErrorCode.PERMISSION_DENIED:
            raise
        return ()
    prefixes = [key.removeprefix(LISTED) for key in sorted(listed)]
    return tuple(filter(None, await with_each(prefixes, partial(read_build, client))))


async def read_build(client: KeyStore, prefix: bytes) -> BuildReport | None:
    """Return a build; None if it was deleted, or may not be read. One request."""
    tasks = prefix + b"progress/"
    reads = [
        ops.get(prefix + b"line/", prefix=True, count_only=True),
        ops.get(tasks, prefix=True, limit=TASKS_MAX),
        ops.get(prefix + RESULT, keys_only=True),
        *(ops.get(prefix + name) for name in BESIDE_RESULT),
    ]
    try:
        replies = (await client.txn(success=reads)).replies
    except Refused as refusal:
        if refusal.code is not ErrorCode.PERMISSION_DENIED:
            raise
        return None
    line, reports, *keys = (each for each in replies if isinstance(each, RangeReply))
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
    return BuildReport(prefix, status, line.count, progress)


def build_findings(builds: Iterable[BuildReport], now_unix_ms: int) -> Iterator[Finding]:
    """Yield the builds whose next version does not come."""
    for build in builds:
        status, problem = build.status, build.state(now_unix_ms)
        if problem in ("current", "building"):
            continue
        text = f"{_trouble(build, problem, now_unix_ms)}; {_in_use(status, now_unix_ms)}"
        say = error if status.is_given_up or not status.version else warning
        yield say(f"build {build.name}", text, status.error).named(problem, status.revision)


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
