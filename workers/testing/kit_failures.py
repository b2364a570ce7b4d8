"""Remembers which jobs have failed in a test kit, and whether the test has looked at them."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from attrs import frozen

from coord.protocol.requests import RangeReply, TxnReply
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import StorageUnavailable, Undecodable
from coord.workers.flows.store import FlowStore
from coord.workers.functions.handle import decode_noted_result
from coord.workers.jobs.errors import RefusedValue
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.states import ENDED, State
from coord.workers.overview.blocked_work import BlockedWork, BlockedWorkReader
from coord.workers.worker.held_job import Decision, End, Leave, RetryLater
from coord.workers.worker.telemetry import WorkerCounters

SHOWN_MAX = 5


class UnnoticedFailure(AssertionError):
    """A job failed, and the test did not check it. The exception's notes have the tracebacks."""


@frozen
class JobFailure:
    """The error of a job that has not succeeded so far, or whose result was refused."""

    id: JobId
    name: str
    has_ended: bool
    cause: str
    blocked: BlockedWork | None = None
    has_succeeded: bool = False

    def __str__(self) -> str:
        if self.has_succeeded:
            return self.cause
        state_text = "is dead" if self.has_ended else "has failed and is waiting for a retry"
        text = f"job {self.name} ({self.id}) {state_text}: {headline(self.cause)}"
        return f"{text} ({self.blocked.describe()})" if self.blocked else text


def build_failure_error[E: BaseException](
    kind: type[E], summary: str, failures: Sequence[JobFailure]
) -> E:
    """Return an error that begins with some failures, and has their tracebacks as notes."""
    shown = failures[:SHOWN_MAX]
    omitted_count = len(failures) - SHOWN_MAX
    lines = [
        *map(str, shown),
        *([f"and {omitted_count} more"] if omitted_count > 0 else []),
        summary,
    ]
    error = kind("; ".join(lines))
    for cause in dict.fromkeys(failure.cause for failure in shown if "\n" in failure.cause):
        error.add_note(cause)
    return error


class Failures(WorkerCounters):
    """Worker counters for the kit that also remember the failed attempts."""

    def __init__(self) -> None:
        super().__init__()
        self._causes: dict[JobId, str] = {}
        """The last error of each job that had an unsuccessful attempt; "" if it did not fail."""
        self._ended: set[JobId] = set()
        self._unseen: dict[bytes, JobId] = {}
        """The jobs that the test has not read since that attempt, by the last part of their key."""
        self._noted_texts: dict[JobId, JobOutcome] = {}
        """The outcomes whose result is a text with a type note, as a refused result is."""

    def count(self, job: str, verdict: Decision, *args: Any, **kwargs: Any) -> None:
        """Count an attempt's outcome, and remember its error until the test reads the job."""
        super().count(job, verdict, *args, **kwargs)
        if isinstance(verdict, End) and verdict.ending.state is not State.DEAD:
            if self._ended:  # a repaired job must not count as dead once its result is gone
                self._ended.discard(JobId.parse(job))
            if verdict.ending._type_note and bytes(verdict.ending.result).startswith(b'"'):
                self._noted_texts[JobId.parse(job)] = verdict.ending
            return
        job_id = JobId.parse(job)
        cause = ""
        if isinstance(verdict, End):
            cause = verdict.ending.cause
            self._ended.add(job_id)
        elif isinstance(verdict, RetryLater):
            cause = verdict.attempt.cause
        elif isinstance(verdict, Leave):
            cause = verdict.wanted.why
        self._causes[job_id] = cause
        self._unseen[job_id.item.encode()] = job_id

    def note_seen(self, jobs: Iterable[JobId]) -> None:
        """Record that the test has seen the outcomes of these jobs."""
        for job_id in jobs:
            self._unseen.pop(job_id.item.encode(), None)

    def note_read(self, reply: object) -> None:
        """Note that the test has read the jobs in an answer of the store."""
        if isinstance(reply, TxnReply):
            for nested_reply in reply.replies:
                self.note_read(nested_reply)
        elif isinstance(reply, RangeReply) and self._unseen:
            for kv in reply.kvs:
                if kv.value:
                    self._unseen.pop(kv.key.rpartition(b"/")[2], None)

    async def unnoticed(self, job_space: JobSpace, codecs: Codecs | None) -> list[JobFailure]:
        """Return the failures that the test has not looked at, and all refused results, once."""
        failures = await self._read_failures(list(self._unseen.values()), job_space, codecs)
        self._unseen.clear()
        for job_id, outcome in self._noted_texts.items():
            try:
                with suppress(Undecodable, StorageUnavailable):  # the test has broken its codecs
                    decode_noted_result(job_id, outcome, codecs)
            except RefusedValue as error:
                failures.append(
                    JobFailure(
                        job_id, outcome.name, has_ended=True, cause=str(error), has_succeeded=True
                    )
                )
        self._noted_texts.clear()
        return failures

    async def obstacles(self, job_space: JobSpace, codecs: Codecs | None) -> list[JobFailure]:
        """Return the failures that may be why a wait does not end, the newest job first."""
        unseen = set(self._unseen.values())
        failures = await self._read_failures(list(reversed(self._causes)), job_space, codecs)
        return [failure for failure in failures if failure.id in unseen or not failure.has_ended]

    async def _read_failures(
        self, jobs: list[JobId], job_space: JobSpace, codecs: Codecs | None
    ) -> list[JobFailure]:
        """Return a `JobFailure` for each given job that is dead, or unfinished with an error."""
        failures = []
        blocked_work = BlockedWorkReader(job_space)
        for job_id in jobs:
            status = await find(job_space, job_id)
            cause = self._causes[job_id]
            if status is None:  # its outcome is not kept
                name = "of unknown name"
                has_ended = True
                cause = cause if job_id in self._ended else ""
            elif status.state in ENDED:
                name = status.name
                has_ended = True
                cause = cause if status.state is State.DEAD else ""
            else:
                name = status.name
                has_ended = False
                if not cause and status.job is not None and status.job.is_durable:
                    cause = await _read_journal_error(job_space, job_id)
            if cause:
                cause = cause if codecs is None else codecs.decode_output(name, cause)
                blocked = await blocked_work.read_one(status) if status else None
                failures.append(JobFailure(job_id, name, has_ended, cause.strip("\n"), blocked))
        return failures


async def _read_journal_error(job_space: JobSpace, job_id: JobId) -> str:
    """Return why a durable function is suspended, or repeats a step; "" if it only waits."""
    view = await FlowStore(job_space).view(job_id)
    records = [view.suspension, *(record for _, record in view.waiting())]
    return next((record.error for record in records if record and record.error), "")
