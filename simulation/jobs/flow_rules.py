"""A simple model of durable functions, which checks every revision of the store.

A record is written only while its job is held, and its result never changes: a step that ran again
would write another one. A signal is taken in order and into a record. No job falls asleep beside a
signal that it waits for, no cancelled job skips an undo, and an ending names unconsumed signals.
A job that keeps no ending leaves no record.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from coord.protocol.model import Event, EventKind
from coord.workers.flows.plain_values import decode_value
from coord.workers.flows.records import Kind, Record, Status, decode_record
from coord.workers.jobs.job import decode_job, decode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import decode_signal
from coord.workers.jobs.states import State
from simulation.cluster.violation import Violation


class FlowRules:
    """The model described in the module.

    Attributes:
        results: for each job, the results of all steps that were ever recorded.
        counts: what has happened, by name.
    """

    def __init__(self, places: Places) -> None:
        self.results: dict[str, list[object]] = defaultdict(list)
        self.counts: Counter[str] = Counter()
        self._space = places.space
        self._held: set[str] = set()
        self._records: dict[str, dict[str, Record]] = defaultdict(dict)
        self._signals: dict[tuple[str, str], dict[str, bytes]] = defaultdict(dict)

    def feed(self, events: Sequence[Event]) -> None:
        """Check the events of one revision.

        Raises:
            Violation: a rule does not hold.
        """
        changes = [
            (event.kv.key.removeprefix(self._space).decode(errors="replace").split("/"), event)
            for event in events
        ]
        written = [self._record(parts, event) for parts, event in changes if parts[0] == "flow"]
        ended = {f"{p[1]}:{p[3]}" for p, _ in changes if p[0] == "queue" and p[2] == "done"}
        ended |= self._check_vanished(changes)
        for parts, event in changes:
            is_put = event.kind is EventKind.PUT
            match parts:
                case ["queue", queue, "held", _, item]:
                    (self._held.add if is_put else self._held.discard)(f"{queue}:{item}")
                case ["queue", queue, "later", item] if is_put:
                    self._check_sleep(f"{queue}:{item}", event.kv.value)
                case ["queue", queue, "done", item] if is_put:
                    self._check_outcome(f"{queue}:{item}", event.kv.value)
                case ["signal", job, name, number] if is_put:
                    self._signals[job, name][number] = event.kv.value
                case ["signal", job, name, number]:
                    may_go = job in ended or job not in self._held
                    self._check_taken(job, name, number, None if may_go else written)

    def _check_vanished(self, changes: Sequence[tuple[list[str], Event]]) -> set[str]:
        """Return the held jobs that have ended without keeping anything, and check that."""
        put = {parts[-1] for parts, event in changes if event.kind is EventKind.PUT}
        held = (p for p, _ in changes if p[0] == "queue" and p[2] == "held")
        gone = {job for p in held if put.isdisjoint((p[-1], job := f"{p[1]}:{p[-1]}"))}
        for job in sorted(gone):
            if left := self._records.get(job):
                raise Violation(f"{job} has ended, and has left {list(left)}")
        return gone

    def _record(self, parts: list[str], event: Event) -> Record | None:
        """Check a change of a job's journal; return the record if one was written."""
        _, job, place, *path = parts
        name = "/".join(path)
        records = self._records[job]
        if place != "record":
            return None
        if event.kind is not EventKind.PUT:
            del records[name]
            return None
        record = decode_record(event.kv.value)
        before = records.get(name)
        if record is None or job not in self._held:
            raise Violation(f"{job}: {name} was recorded without a claim: {record}")
        records[name] = record
        if before is not None and before.is_final and before.kind is not Kind.POSITION:
            if before.value != record.value:
                raise Violation(f"{job}: {name} ran again: {before}, then {record}")
        elif record.status is Status.DONE:
            self.counts[f"records: {record.kind.name.lower()}"] += 1
            if record.kind is Kind.STEP:
                self.results[job].append(decode_value(record.value))
        return record

    def _check_sleep(self, job_id: str, value: bytes) -> None:
        """Check that a job does not start to wait for a signal that has already arrived."""
        job = decode_job(value)
        if job is None or not job.is_durable or job.tries:
            return
        self.counts["sleeps"] += 1
        for name in job.signals:
            if self._signals.get((job_id, name)):
                raise Violation(f"{job_id} fell asleep beside its signal {name}")

    def _check_taken(
        self, job: str, name: str, number: str, written: list[Record | None] | None
    ) -> None:
        """Check that a deleted signal was the oldest, and is in one of the `written` records.

        `written` is None if the job has ended or is not held; its signals may then be deleted
        freely.
        """
        waiting = self._signals[job, name]
        is_first = number == min(waiting)
        signal = decode_signal(waiting.pop(number))
        if written is None:
            return
        values = [record.value for record in written if record and record.kind is Kind.SIGNAL]
        if not is_first or signal is None or signal.value not in values:
            raise Violation(f"{job}: signal {name} {number} was taken out of order, or is lost")

    def _check_outcome(self, job: str, value: bytes) -> None:
        outcome = decode_outcome(value)
        if outcome is None or outcome.state is State.DEAD:
            return
        left = {name for (its, name), waiting in self._signals.items() if its == job and waiting}
        if (
            outcome.state is State.DONE
            and outcome.journal
            and left != set(outcome.unconsumed_signals)
        ):
            raise Violation(
                f"{job} has left the signals {sorted(left)}, and its ending is {outcome}"
            )
        is_skipped = any(line.status == "planned" for line in outcome.journal)
        if is_skipped and outcome.state is State.CANCELLED:
            raise Violation(f"{job} was cancelled, and not undone: {outcome.journal}")
