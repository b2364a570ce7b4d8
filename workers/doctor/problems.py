"""ProblemStore: lists the problems of a job space, and acknowledges them."""

from collections.abc import Sequence

import msgspec

from coord.aliases import Duration, milliseconds
from coord.client import ops
from coord.doctor.finding import Finding, Severity
from coord.errors import Misuse
from coord.process.user import this_person
from coord.protocol.requests import TxnOp
from coord.workers.doctor.acknowledgements import (
    ACKNOWLEDGED_MS_MAX,
    ONGOING_MS,
    Acknowledgement,
    as_acknowledged,
    name_of,
    names_of,
)
from coord.workers.doctor.approvals import read_required_approvals
from coord.workers.doctor.facts import Facts, find_facts
from coord.workers.doctor.findings import findings
from coord.workers.jobs.activity import DETAIL_CHARS_MAX
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.store import JobStore

WRITTEN_AT_ONCE = 200
EVENTS = frozenset(
    {
        "dead",
        "dead_items",
        "failed",
        "missed",
        "expired",
        "outdated",
        "missed_correction",
        "vanished_items",
        "partial_run",
        "stopped_run",
    }
)
"""Problems about past events. Their extent distinguishes a new event from an acknowledged one."""


async def find_approval_findings(job_space: JobSpace, facts: Facts) -> list[Finding]:
    """Return a finding for each waiting approval. The doctor shows these only as notes."""
    return [
        as_acknowledged(approval.finding(), facts.acknowledgements, facts.unix_ms)
        for approval in await read_required_approvals(job_space, facts.runs)
    ]


class ProblemStore:
    """The problems of one job space, as `coord doctor`, the console and the alerts report them."""

    def __init__(self, jobs: JobStore) -> None:
        self._jobs = jobs

    async def list(self, *, with_approvals: bool = False) -> tuple[Finding, ...]:
        """Return the errors and warnings, and then the problems that are acknowledged.

        With `with_approvals`, the waiting approvals that `coord alerts` reports are appended.
        """
        facts = await find_facts(self._jobs)
        approvals = list[Finding]()
        if with_approvals:
            approvals = await find_approval_findings(self._jobs.job_space, facts)
        return _select_problems([*findings(facts), *approvals])

    async def acknowledge(
        self,
        problems: Sequence[Finding],
        reason: str = "",
        *,
        duration: Duration | None = None,
        by: str = "",
    ) -> None:
        """Acknowledge problems. Each is reported as a note until it gets worse or happens again.

        If the call fails, some problems may have been acknowledged. It is safe to repeat.

        Args:
            problems: findings returned by `list`.
            reason: an explanation to display with the problems.
            duration: how long this lasts. By default, a year for past failures (dead jobs, failed
                pipelines, missed and expired work), and a day for ongoing problems.
            by: who acknowledges the problems; by default, the current user.

        Raises:
            Misuse: a finding has no `problem`, the duration is not within a year, or the reason
                has more than 500 characters. Nothing was done.
        """
        given_ms = None if duration is None else milliseconds("duration", duration)
        if given_ms is not None and not 0 < given_ms <= ACKNOWLEDGED_MS_MAX:
            raise Misuse("the duration must be positive, and at most a year")
        if len(reason) > DETAIL_CHARS_MAX:
            raise Misuse(
                f"the reason has {len(reason)} characters; the maximum is {DETAIL_CHARS_MAX}"
            )
        if unnamed := [finding.about for finding in problems if not finding.problem]:
            raise Misuse(f"the problem of {unnamed[0]} cannot be acknowledged; it must be fixed")
        job_space = self._jobs.job_space
        by = by or await user_of(self._jobs.client) or this_person()

        async def build_put(problem: Finding) -> TxnOp:
            duration_ms = given_ms or (
                ACKNOWLEDGED_MS_MAX if problem.problem in EVENTS else ONGOING_MS
            )
            acknowledgement = Acknowledgement(
                by, job_space.timer.now_unix_ms() + duration_ms, problem.extent, reason
            )
            lease = await job_space.leases.lease_for(duration_ms)
            return ops.put(
                self._key(name_of(problem)), msgspec.json.encode(acknowledgement), lease=lease
            )

        async def write() -> None:
            puts = {name_of(problem): await build_put(problem) for problem in problems}
            await self._write([*puts.values()])

        await job_space.leases.retrying(write)
        await self._record_activity("acknowledge", problems, reason, by)

    async def withdraw(self, problems: Sequence[Finding], *, by: str = "") -> None:
        """Withdraw acknowledgements. If the call fails, some may already have been withdrawn."""
        names = {*names_of(finding) for finding in problems}
        deletes = [ops.delete(self._key(name)) for name in sorted(names)]
        # A caller that names no scope means all of them.
        deletes += [
            ops.delete(self._key(f"{name_of(problem)}/"), prefix=True)
            for problem in problems
            if problem.problem and not problem.scope
        ]
        await self._write(deletes)
        await self._record_activity("withdraw acknowledgement", problems, "", by)

    def _key(self, name: str) -> bytes:
        return self._jobs.places.acknowledgements + name.encode()

    async def _write(self, steps: Sequence[TxnOp]) -> None:
        """Apply operations in transactions of at most `WRITTEN_AT_ONCE`."""
        for first in range(0, len(steps), WRITTEN_AT_ONCE):
            await self._jobs.client.txn(success=steps[first : first + WRITTEN_AT_ONCE])

    async def _record_activity(
        self, action: str, problems: Sequence[Finding], reason: str, by: str
    ) -> None:
        """Add one entry to the activity log for each subject of the problems."""
        for subject in dict.fromkeys(finding.subject for finding in problems):
            await self._jobs.activity.record(action, subject.kind, subject.name, reason, by)


async def list_problems_or_refuse(jobs: JobStore) -> tuple[Finding, ...]:
    """Return the same as `ProblemStore.list`, but raise `Refused` if the store refuses the user."""
    facts = await find_facts(jobs)
    if facts.refusal:
        raise facts.refusal
    return _select_problems(findings(facts))


def _select_problems(all_findings: Sequence[Finding]) -> tuple[Finding, ...]:
    return tuple(
        finding
        for finding in all_findings
        if finding.severity is not Severity.NOTE or finding.acknowledged_by
    )
