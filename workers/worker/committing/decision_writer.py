"""Tracks each job's `Decision` from its decision until the store has confirmed it."""

import asyncio
from collections.abc import Sequence
from functools import partial

from coord.protocol.requests import TxnOp
from coord.workers.flows.recorder import Recorder
from coord.workers.jobs.states import State
from coord.workers.limits.handover import Handover
from coord.workers.worker.claiming.intake import Intake
from coord.workers.worker.claiming.unrunnable_jobs import release_entry
from coord.workers.worker.committing.committer import Committer
from coord.workers.worker.held_job import (
    Decision,
    End,
    HeldJob,
    Settled,
    Settlement,
    dead_letter,
)
from coord.workers.worker.membership.member import Member
from coord.workers.worker.running.job_requests import Requests
from coord.workers.worker.running.runner import Runner
from coord.workers.worker.session_context import SessionContext
from coord.workers.worker.telemetry import count_attempts, group_alike, log_decisions


class DecisionWriter:
    """Commits outcomes after their jobs' pending writes, and reports the stored ones."""

    def __init__(
        self,
        context: SessionContext,
        intake: Intake,
        runner: Runner,
        member: Member,
        recorder: Recorder,
    ) -> None:
        client = context.client
        places = context.places
        timer = context.timer
        self._context = context
        self._held = context.held
        self._pool = context.pool
        self._timer = timer
        self._name = context.settings.name
        self._claimer = intake.claimer
        self._breaker = intake.breaker
        self._kept = intake.room.kept
        self._runner = runner
        self._records = runner.records
        self._log_writer = runner.log_writer
        self._exit_rules = member.exit_rules
        self._recorder = recorder
        self.permits = Requests(client, places.permits)
        self._committer = Committer(
            client,
            context.lease,
            places,
            self._name,
            timer,
            self,
            Handover(client, places, timer, self.permits.requests),
            wants_success=member.subscriptions.wants_success,
            check_lease=context.check_lease,
            on_no_space=context.held.awaiting_space.update,
            is_delayed=runner.start_group.is_running,
        )
        runner.start_group.on_end(self._committer.flush_soon)
        runner.start_group.on_end(self._claimer.update_soon)

    def start(self, group: asyncio.TaskGroup) -> None:
        """Start the committer and the watch of `permits`, which must have been entered."""
        self._context.keep_running(self.permits.run())
        self._committer.open(group)

    async def wait_idle(self) -> None:
        """Wait until the store has answered all outcomes, and the writes that precede them."""
        await self._records.wait_idle()
        await self._log_writer.wait_idle()
        await self._recorder.quiet()
        await self._committer.wait_idle()

    def close(self) -> None:
        """Send nothing more."""
        self._committer.close()

    def settle(self, held: HeldJob, decision: Decision) -> None:
        """Queue a job's outcome to be stored; the job's slot is free from now on."""
        self.settle_all([(held, decision)])

    def settle_all(self, decisions: Sequence[tuple[HeldJob, Decision]]) -> None:
        """Queue outcomes in order; each waits for its job's pending records and log pages."""
        if not decisions:
            return
        self._held.settling += len(decisions)
        unwritten_logs = self._log_writer.pending
        self._held.sizes.add_outcomes(decisions, unwritten_logs)
        queue_slots = self._held.queue_slots
        ready_to_commit = []
        pipeline_jobs = []
        for job_and_decision in decisions:
            held, decision = job_and_decision
            held.decide(decision)
            if queue_slots.slots_max:
                queue_slots.release(held)
            if held.job.limits and held.started_unix_ms and self._context.is_claiming:
                self._kept.on_ended(held)
            if held in self._records.pending:
                self._records.after_write(held, partial(self._send_decision, *job_and_decision))
            elif held.flow is not None or held in unwritten_logs:
                self._send_decision(*job_and_decision)
            else:
                ready_to_commit.append(job_and_decision)
            if held.stage is not None:
                pipeline_jobs.append(job_and_decision)
        if ready_to_commit:
            self._committer.settle_all(ready_to_commit)
        self._runner.start_group.remove(held for held, _ in decisions)
        for job_and_decision in pipeline_jobs:
            self._runner.stops.on_decision(*job_and_decision)
        self._claimer.update_soon()  # after the committer, so that the claim shares its entry

    def _send_decision(self, held: HeldJob, decision: Decision) -> None:
        """Give an outcome to the committer once the job's log pages and journal are written."""
        if held in self._log_writer.pending:
            self._log_writer.after_writes(held, partial(self._send_decision, held, decision))
        elif held.flow is None:
            self._committer.settle(held, decision)
        else:
            is_done = isinstance(decision, End) and decision.ending.state is State.DONE
            settle_after_writes = partial(self._settle_recorded, held, decision, is_done=is_done)
            self._recorder.after_writes(held, settle_after_writes, is_done=is_done)

    def _settle_recorded(self, held: HeldJob, decision: Decision, *, is_done: bool) -> None:
        """Commit a durable job's outcome; refused records make an unsuccessful job dead."""
        if held.flow is not None and held.flow.refusal and not is_done:
            decision = dead_letter(held, held.flow.refusal, self._name, self._timer.now_unix_ms())
        self._committer.settle(held, decision)

    # --- called by the committer ---

    @property
    def is_busy(self) -> bool:
        """Whether claimed jobs wait for a child."""
        return bool(self._runner.dispatcher.backlog)

    def release_ops(self, jobs: Sequence[HeldJob]) -> list[TxnOp]:
        """Build the operations that delete the entries through which left jobs were claimed."""
        return [release_entry(held.taken[1], held.kv) for held in jobs if held.taken]

    def on_sending(self) -> None:
        """Send a delayed claim now, so that it shares a message with the outcomes."""
        self._claimer.stop_lingering()

    def on_settled(self, results: Sequence[Settlement]) -> None:
        """Forget, count and log the jobs whose outcomes the store has answered."""
        for jobs, decision, status in group_alike(results):
            self._runner.forget(jobs)
            self._held.forget(jobs)
            self._report(jobs, decision, status)
        self._breaker.on_settled()
        self._claimer.update_soon()
        self._exit_rules.on_settled()

    def _report(self, jobs: Sequence[HeldJob], decision: Decision, how: Settled) -> None:
        """Report jobs with similar outcomes to the log, the counters and the hooks."""
        context = self._context
        first_job = jobs[0]
        is_leaving = not context.is_claiming
        log_decisions(context.log, jobs, decision, how)
        context.counters.count(
            str(first_job.id), decision, how, is_leaving=is_leaving, count=len(jobs)
        )
        if how is Settled.DONE and context.statistics is not None:
            count_attempts(context.statistics, jobs, decision)
        if how is Settled.CANCELLED:
            reason = first_job.cancel_reason or "cancelled"
            self._pool.hooks.report_outcomes(jobs, State.CANCELLED, reason, first_job.cancel_code)
        elif how is Settled.DONE and isinstance(decision, End):
            outcome = decision.ending
            self._pool.hooks.report_outcomes(jobs, outcome.state, outcome.cause, outcome.cause_code)
