"""What a lost worker or an outage may cost, judged from the log and the starts that really were.

1. A lost claim counts as an attempt only if its worker had announced the start. A lost worker
   leaves at most two announced last attempts for each slot without an outcome.
2. A job with one attempt does not run again after a lost claim under which it had begun.
3. A worker that keeps running never gives up claims that the cluster still has.
4. The loss of a worker that has started several suspects uses up the last attempt of none.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from coord.protocol.model import Cause, Event, EventKind
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.worker_registry import WorkerEntry, read_entry
from simulation.jobs.job_keys import Kind, parse_job_key
from simulation.jobs.job_rules import Entry


class LossRules:
    """The rules described in the module; `feed` takes whole revisions, from the first.

    A worker "announces" a start by writing it to the held job. A "suspect" is a job that was
    started again after a crash, which it may have caused.
    """

    def __init__(self, places: Places, *, history_revisions: int = 100_000) -> None:
        """Start without jobs.

        The store keeps at least `history_revisions` of history. After that, workers can no longer
        find out whether a job had started under a lost claim.
        """
        self._history_revisions = history_revisions
        self._reclaimed: dict[JobId, int] = {}
        """When jobs were claimed again whose losses no worker has written down yet."""
        self._unprovable: set[JobId] = set()
        self.counts: Counter[str] = Counter()
        self.lost: Counter[JobId] = Counter()
        """How many claims each job has lost."""
        self._places = places
        self._wrong: list[str] = []
        self._claims: Counter[JobId] = Counter()
        self._announced: dict[JobId, bool] = {}
        """The held jobs whose start was announced, with whether it is their last attempt."""
        self._lost_announced: Counter[JobId] = Counter()
        self._suspects: set[JobId] = set()
        """The held jobs whose start was announced after a crash."""
        self._lost_among_suspects: dict[JobId, bool] = {}
        """Whether a job was one of several suspects when it was last lost."""
        self._workers: dict[bytes, WorkerEntry] = {}
        self._given_up: dict[tuple[str, int, int], list[JobId]] = {}

    def feed(self, events: Iterable[Event]) -> None:
        """Take the events of one revision."""
        lost: defaultdict[str, dict[JobId, bool]] = defaultdict(dict)
        suspects: defaultdict[str, set[JobId]] = defaultdict(set)
        ended: list[tuple[WorkerEntry, Cause]] = []
        for event in events:
            if event.kv.key.startswith(self._places.workers):
                ended += self._on_registry(event)
            elif (
                job_key := parse_job_key(self._places, event.kv.key)
            ) and job_key.kind is Kind.HELD:
                self._note_proof(job_key.job, event)
                if event.kind is EventKind.PUT:
                    self._on_held(job_key.job, event)
                    continue
                was_announced = job_key.job in self._announced
                is_last = self._announced.pop(job_key.job, False)
                if event.cause is Cause.GIVEN_BACK:
                    lost[job_key.of][job_key.job] = is_last
                    suspects[job_key.of] |= self._suspects & {job_key.job}
                    self.lost[job_key.job] += 1
                    self._lost_announced[job_key.job] += was_announced
                    self.counts["claims lost without an announced start"] += not was_announced
                self._suspects.discard(job_key.job)
        for name, together in suspects.items():
            self._lost_among_suspects |= {
                job_id: len(together) > 1 and job_id in together for job_id in lost[name]
            }
        for worker, cause in ended:
            jobs = lost[worker.name]
            if sum(jobs.values()) > 2 * worker.slots:
                self._wrong.append(f"{worker.name} leaves too many last attempts in doubt: {jobs}")
            if jobs and cause is Cause.REVOKED:
                self._given_up[_life(worker)] = list(jobs)

    def verify(self, jobs: Mapping[JobId, Entry], starts: Mapping[str, int]) -> list[str]:
        """Return the breaches, given how often each job has really started."""
        wrong = list(self._wrong)
        for job_id, entry in jobs.items():
            if not (self.lost[job_id] and entry.endings):
                continue
            outcome = entry.endings[-1]
            started = starts.get(job_id, 0)
            counted = sum(cause_codes.code_of(run) in cause_codes.LOSSES for run in outcome.history)
            if counted > self._lost_announced[job_id] and job_id not in self._unprovable:
                wrong.append(f"{job_id} has lost an attempt that was never started: {outcome}")
            is_dead = (
                outcome.state is State.DEAD and cause_codes.code_of(outcome) in cause_codes.LOSSES
            )
            self.counts["dead in doubt"] += is_dead
            self.counts["dead in doubt, and never begun"] += is_dead and not started
            if is_dead and entry.job.attempts_max > 1 and self._lost_among_suspects[job_id]:
                wrong.append(f"{job_id} is dead, but did not run apart: {outcome}")
            may_start = self._claims[job_id] - self.lost[job_id]
            is_single = entry.job.attempts_max == 1 and not entry.job.is_durable
            if is_single and outcome.state is State.DONE and started > may_start + entry.replays:
                wrong.append(f"{job_id} has one attempt, and ran again after a loss: {outcome}")
        return wrong

    def _note_proof(self, job_id: JobId, event: Event) -> None:
        """Note jobs whose lost claim may have been compacted before a worker examined it."""
        revision = event.kv.mod_revision
        if event.cause is Cause.CLAIMED and event.kv.claims > 1:
            self._reclaimed.setdefault(job_id, revision)
        elif event.cause is not Cause.GIVEN_BACK and job_id in self._reclaimed:
            age = revision - self._reclaimed.pop(job_id)
            self._unprovable.update([job_id] if age >= self._history_revisions else [])

    def _on_held(self, job_id: JobId, event: Event) -> None:
        job = decode_job(event.kv.value)
        self._claims[job_id] += event.kv.version == 1
        if job is not None and job.started_claim == event.kv.claims:
            self._announced[job_id] = job.tries + event.kv.claims >= job.attempts_max
            self._suspects.update([job_id] if job.crashes else [])

    def _on_registry(self, event: Event) -> list[tuple[WorkerEntry, Cause]]:
        """Return the worker that an event ends, if any."""
        if event.kind is not EventKind.PUT:
            worker = self._workers.pop(event.kv.key, None)
            return [(worker, event.cause)] if worker else []
        if (worker := read_entry(event.kv.value)) is not None:
            self._workers[event.kv.key] = worker
            jobs = self._given_up.pop(_life(worker), None)
            if jobs:
                self._wrong.append(f"{worker.name} gave up claims that still stood: {jobs}")
        return []


def _life(worker: WorkerEntry) -> tuple[str, int, int]:
    return worker.name, worker.pid, worker.started_unix_ms
