"""One call of a batch function in the worker: to the child pool, it is one job in one slot.

A job that is cancelled before the call ends, and is not passed to the function. During the call, a
job's `cancelled` becomes true if it is cancelled, its pipeline stops, or it reaches its total
limit. The call continues, and the job still succeeds if the function returns a result for it. Once
this has happened to every job, the call is stopped in the same way as a single job.
"""

from collections.abc import Iterator, Sequence
from typing import Self

import msgspec

from coord.workers.child_protocol import Failed, Finished, Outcome, RunJob, log_bytes_max
from coord.workers.jobs.job import Job, encode_job
from coord.workers.worker.held_job import HeldJob


class HeldCall(HeldJob):
    """A call; its `job` has only what its members share, the name and the time limits.

    Attributes:
        members: its jobs. Their runs follow its own, in order.
        outcomes: the members' outcomes that have arrived, by run. They count when the call ends.
        called_off: the runs of members that are cancelled or past their total limit.
    """

    members: list[HeldJob] = msgspec.field(default_factory=list)
    outcomes: dict[int, Outcome] = msgspec.field(default_factory=dict)
    called_off: set[int] = msgspec.field(default_factory=set)

    @classmethod
    def of(cls, members: Sequence[HeldJob], held_s: float) -> Self:
        """Return the call for jobs with the same function and time limits."""
        first = members[0]
        soft_ms = first.job.soft_limit_ms
        hard_ms = first.job.hard_limit_ms
        job = Job(first.job.name, soft_limit_ms=soft_ms, hard_limit_ms=hard_ms)
        return cls(first.id, first.kv, job, first.attempt, held_s, members=list(members))

    def member(self, run: int) -> HeldJob | None:
        """Return the member with a run; None if there is none."""
        index = run - self.run - 1
        return self.members[index] if 0 <= index < len(self.members) else None

    def call_off(self, member: HeldJob) -> bool:
        """Record that a member is no longer wanted; return whether that was the last one."""
        is_new = member.run not in self.called_off
        self.called_off.add(member.run)
        return is_new and len(self.called_off) == len(self.members)

    @property
    def spoils_child(self) -> bool:
        """Whether the outcome of a member says that its process must be replaced."""
        return any(
            isinstance(outcome, Failed) and outcome.replace for outcome in self.outcomes.values()
        )

    def as_run(self) -> RunJob:
        """Build the message that starts this call in a child."""
        runs = tuple(map(run_of, self.members))
        return RunJob(self.run, str(self.id), self.attempt, encode_job(self.job), members=runs)

    def ended(self, outcome: Outcome) -> Iterator[tuple[HeldJob, Outcome]]:
        """Yield each member with its outcome, or else with that of the whole call."""
        count = len(self.members)
        if isinstance(outcome, Finished):
            outcome = Failed(
                self.run, outcome.took_us, "the batch ended without a result for this job"
            )
        elif isinstance(outcome, Failed) and outcome.is_lost and outcome.took_us == 0:
            # The worker has written this text, so no codec covers it.
            cause = f"{outcome.cause} (in a call of {count} jobs)" if count > 1 else outcome.cause
            log = outcome.log[-log_bytes_max(count) :]
            outcome = msgspec.structs.replace(outcome, cause=cause, log=log)
        for held in self.members:
            yield held, self.outcomes.get(held.run, outcome)


def run_of(held: HeldJob) -> RunJob:
    """Return the message that starts a job."""
    return RunJob(
        held.run, str(held.id), held.attempt, held.kv.value, held.position, (), held.token, None,
        held.is_key_expired,
    )  # fmt: skip


def jobs_of(held: HeldJob) -> Sequence[HeldJob]:
    """Return the members of a call; for a job, that job."""
    return held.members if isinstance(held, HeldCall) else (held,)
