"""Counts the jobs of a stage and their outcomes, from the keys of its group. No I/O."""

import hashlib
from collections.abc import Iterable

from attrs import define, field

from coord.protocol.model import Event, EventKind, KeyValue
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import JobOutcome, decode_outcome
from coord.workers.jobs.run_info import ERROR_CHARS_MAX
from coord.workers.jobs.states import State


@define
class Tally:
    """The jobs of one stage: `open` ones, and the states of `ended` ones."""

    open: set[str] = field(factory=set)
    ended: dict[str, State] = field(factory=dict)
    failed: set[str] = field(factory=set)
    """The ended jobs that did not succeed."""
    failed_at: dict[str, int] = field(factory=dict)
    """The revision of each failed job's outcome."""
    errors: dict[str, str] = field(factory=dict)
    """The error of each dead job, in one line."""
    skipped: dict[str, str] = field(factory=dict)
    """The successful jobs that have raised `Skip`, with their reasons."""
    stopped: set[str] = field(factory=set)
    """The failed jobs that were only cancelled because the pipeline stops."""
    versions: dict[str, str] = field(factory=dict)
    """The data versions that successful jobs have stated."""
    checksums: dict[str, int] = field(factory=dict)
    """The hashes of the results of successful jobs; see `data_versions`."""
    repeated: set[str] = field(factory=set)
    """The successful jobs that may have run more than once."""

    @property
    def done(self) -> int:
        """Number of successful jobs."""
        return len(self.ended) - len(self.failed)

    @property
    def has_failure(self) -> bool:
        """Whether a job has failed that was not just stopped."""
        return len(self.failed) > len(self.stopped)

    @property
    def total(self) -> int:
        """Number of all jobs."""
        return len(self.open) + len(self.ended)

    def forget_outcome(self, job: str) -> None:
        """Remove a job's outcome from the counts, for example because it runs again."""
        self.ended.pop(job, None)
        self.failed.discard(job)
        self.stopped.discard(job)
        self.repeated.discard(job)
        for details in (self.failed_at, self.errors, self.skipped, self.versions, self.checksums):
            details.pop(job, None)


EMPTY = Tally()


def _hash_result(job: str, outcome: JobOutcome) -> int:
    # A result that is stored in pages is not at hand, so it never equals that of another job.
    content = job.encode() if outcome.pages else bytes(outcome.result) + outcome.result_msgpack
    return int.from_bytes(hashlib.blake2b(content, digest_size=16).digest())


class Tallies:
    """Job counts for the groups under a key prefix, by the name that follows the prefix."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self._tallies: dict[str, Tally] = {}

    def of(self, name: str) -> Tally:
        """Return the job counts of a group; do not change them."""
        return self._tallies.get(name, EMPTY)

    def take(self, event: Event) -> None:
        """Update the counts with one watch event."""
        if event.kind is EventKind.PUT:
            self.put(event.kv)
        else:
            self._delete(event.kv.key)

    def put(self, kv: KeyValue) -> None:
        """Update the counts with a group key that marks a job as open or ended."""
        name, kind, job = self._parse(kv.key)
        tally = self._tallies.setdefault(name, Tally())
        if kind == "open":
            tally.open.add(job)
            tally.forget_outcome(job)
        # A large outcome is written before the job is closed, and does not count until then.
        elif kind == "ended" and job not in tally.open:
            outcome = decode_outcome(kv.value)
            state = State.DEAD if outcome is None else outcome.state
            tally.forget_outcome(job)
            tally.ended[job] = state
            if outcome is not None and (outcome.skipped or state is State.DEAD):
                texts = tally.skipped if outcome.skipped else tally.errors
                texts[job] = short_headline(outcome.skipped or outcome.cause, ERROR_CHARS_MAX)
            if outcome is not None and outcome._data_version:
                tally.versions[job] = outcome._data_version
            if outcome is not None and state is State.DONE:
                tally.checksums[job] = _hash_result(job, outcome)
            if outcome is not None and outcome._may_have_run_twice:
                tally.repeated.add(job)
            if state is not State.DONE:
                tally.failed.add(job)
                tally.failed_at[job] = kv.mod_revision
            if (
                outcome is not None
                and state is State.CANCELLED
                and cause_codes.code_of(outcome) == cause_codes.PIPELINE_STOPPED
            ):
                tally.stopped.add(job)

    def _delete(self, key: bytes) -> None:
        name, kind, job = self._parse(key)
        tally = self._tallies.setdefault(name, Tally())
        if kind == "open":
            tally.open.discard(job)
        elif kind == "ended":
            tally.forget_outcome(job)

    def _parse(self, key: bytes) -> tuple[str, str, str]:
        """Split a group key into the group's name, the kind of key, and the job ID."""
        name, _, rest = key.removeprefix(self._prefix).decode(errors="replace").partition("/")
        kind, _, job = rest.partition("/")
        return name, kind, job


class FollowedTallies(Tallies):
    """The job counts of one pipeline, built from an initial read and a watch.

    Events that arrive during the read are buffered and applied afterwards, so no change is missed.
    The counts are valid at `revision`, which is 0 until the read has finished.
    """

    def __init__(self, prefix: bytes) -> None:
        super().__init__(prefix)
        self._buffered_events: list[Event] = []
        self.revision = 0

    def read(self, found: Iterable[KeyValue], revision: int) -> None:
        """Load the keys of the initial read at `revision`, and apply the buffered events."""
        for kv in found:
            self.put(kv)
        self.revision = revision
        buffered_events = self._buffered_events
        self._buffered_events = []
        for event in buffered_events:
            self.take(event)

    def take(self, event: Event) -> None:
        """Apply a watch event unless it is outdated; buffer it until the initial read is done."""
        if not self.revision:
            self._buffered_events.append(event)
        # Including the same revision, because one revision has many events.
        elif event.kv.mod_revision >= self.revision:
            self.revision = event.kv.mod_revision
            super().take(event)
