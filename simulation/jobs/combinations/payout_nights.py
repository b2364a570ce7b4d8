"""A pipeline pays each payee through a bank that forgets its idempotency keys after a day.

Statements arrive late, and are corrected and reverted. Reviewers approve and reject, deadlines
pass, the bank fails before and after a payment, and the worker dies. These rules are checked:

- Each payment brings its payee's total to exactly the share of its job.
- Only approved shares are paid, unless a deadline has released them and no rejection is in force.
- In the end, each payee has got the sum of the statements, or the doctor reports the day. If a
  person has stopped the last run, the payee has got the last share that was released.
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from datetime import date

from msgspec.structs import replace

from coord.doctor.finding import Severity
from coord.errors import Refused
from coord.workers.doctor.facts import find_facts
from coord.workers.doctor.findings import findings
from coord.workers.functions.context import Context, NoRetry, Retry
from coord.workers.gates.conditions import AnyOf, Approval, RunTime, all_done
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.states import State
from coord.workers.pipelines.building.pipeline_builder import PipelineBuilder
from coord.workers.testing.kit import Kit
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.stories import SeededStory, run_story

_DAY = date(2026, 3, 1)
_SOURCES = ("north", "south")
_PAYEES = ("jazz", "rock", "opera")
_ACTIONS = 12
_PAUSES_S = (0, 30, 150, 150, 150, 150, 400)
_LONG_WAITS_MAX = 2
_DEATHS_MAX = 3
_BANK_FAULTS = ("declines", "loses its reply", "loses all replies")


def run_payouts(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`."""
    return run_story(seed, _Story(seed, show), "2026-03-02T05:40:00Z")


class _Story(SeededStory):
    """The application of a seed, with its bank, its reviewer and its operator."""

    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        super().__init__("payout", seed, show, death_rates=(0, 0.01, 0.03))
        self._has_deadline = self._random.random() < 0.4
        self._is_declared = self._random.random() < 0.8  # otherwise, a later release declares it
        self._has_versions = self._random.random() < 0.5
        self._statements: dict[str, dict[str, int]] = {}
        self._uploads = defaultdict[str, list[dict[str, int]]](list)
        self._paid = Counter[str]()
        self._reported = Counter[str]()  # the share of each payee's last successful job
        self._key_times: dict[str, int] = {}
        self._faults: dict[str, str] = {}
        self._approved: dict[str, int] = {}
        self._released = Counter[str]()  # each payee's last share that was allowed to be paid
        self._is_rejected = False
        self._violations: list[str] = []
        self._declare()

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write; more often while it has jobs."""
        may_die = self.counts["payout nights: deaths"] < _DEATHS_MAX
        dies = may_die and self._deaths.random() < self._death_rate * (3 if has_jobs else 1)
        if dies:
            self._note("deaths")
        return dies

    def _sum_statements(self) -> Counter[str]:
        return sum(map(Counter, self._statements.values()), Counter())

    def _declare(self) -> None:
        @self.app.job(name="upload", queue="uploads", partition="{day}/{source}", latest_wins=True)
        def upload(ctx: Context, day: date, source: str, cents: dict[str, int]) -> None:
            self._statements[source] = cents
            ctx.data_version(repr(sorted(cents.items())))

        @self.app.job(name="shares")
        def shares(ctx: Context) -> list[tuple[str, int]]:
            result = sorted(self._sum_statements().items())
            if self._has_versions:
                ctx.data_version(repr(result))
            return result

        @self.app.job(name="pay", max_attempts=3)
        def pay(ctx: Context, share: tuple[str, int]) -> int:
            payee, cents = share
            is_released = self._has_deadline and not self._is_rejected and not ctx.approvals
            if self._approved.get(payee) != cents and not is_released:
                self._violations.append(f"{share} ran without an approval")
            self._released[payee] = cents
            difference = cents - (ctx.previous.result if ctx.previous else 0)
            self._transfer(payee, difference, ctx.key)
            if self._paid[payee] != cents:
                self._violations.append(f"{payee} has got {self._paid[payee]}, not {cents}")
            self._reported[payee] = cents
            return cents

    def _transfer(self, payee: str, cents: int, key: str) -> None:
        """Act as the bank."""
        fault = self._faults.get(payee)
        if fault == "declines":
            raise NoRetry("declined")
        now_unix_ms = self._kit._world.timer.now_unix_ms()
        if now_unix_ms - self._key_times.get(key, 0) > DAY_MS:
            self._key_times[key] = now_unix_ms
            self._paid[payee] += cents
            self._note("payments", payee, cents)
        else:
            self._note("repeated keys", payee)
        if fault == "loses its reply":
            del self._faults[payee]
        if fault:
            raise Retry("timeout", after="1s")

    def _release(self) -> None:
        job = self.app.job_type
        night = PipelineBuilder("payouts")
        arrived = AnyOf((all_done("uploads", len(_SOURCES)), RunTime("05:45")))
        shares = night.stage(job("shares"), gate=arrived)()
        approval = Approval("finance")
        gate = AnyOf((approval, RunTime("06:00"))) if self._has_deadline else approval
        item_key = "{share[0]}" if self._is_declared else ""
        night.stage(job("pay"), gate=gate, item_key=item_key)(shares.each())
        pipeline = replace(night.build(), fail_fast=self._fails_fast)
        self.app.schedule("payouts", "30 23 1 3 *", pipeline, covers="same day", recompute="35d")

    def live(self, kit: Kit) -> None:
        """Play the story, and raise Violation if a rule is broken."""
        self._kit = kit
        self._fails_fast = self._random.random() < 0.2
        self._release()
        for source in _SOURCES[: self._random.choice((1, 2, 2))]:  # the other one may be late
            self._upload(source, {payee: 100 for payee in _PAYEES[:2]})
        self.app.schedules.run("payouts", due=_DAY)
        kit.advance(minutes=6)
        weights = {
            **{self._correct: 8, self._revert: 3, self._approve: 10, self._reject: 3},
            **{self._wait_long: 2, self._break_bank: 2, self._settle: 3, self._deploy: 1},
            **{self._cancel: 0.5, self._run_again: 0.5},
        }
        for _ in range(_ACTIONS):
            (action,) = self._random.choices(list(weights), list(weights.values()))
            with suppress(Refused):
                action()
            kit.advance(seconds=self._random.choice(_PAUSES_S))
        self._deploy()
        for action in (self._approve, self._settle, self._approve):
            kit.advance(minutes=4)
            with suppress(Refused):
                action()
        kit.advance(minutes=4)
        self._check()
        kit.jobs(state=State.DEAD)  # they are expected

    @property
    def _last_id(self) -> str:
        return str(self.app.schedules.runs("payouts")[-1].id)

    def _upload(self, source: str, cents: dict[str, int]) -> None:
        self._uploads[source].append(cents)
        self.app.job_type("upload").enqueue(_DAY, source, cents)
        self._note("uploads", source, cents)

    def _correct(self) -> None:
        source = self._random.choice(_SOURCES)
        cents = dict(self._uploads[source][-1] if self._uploads[source] else {})
        cents[self._random.choice(_PAYEES)] = self._random.choice((0, 100, 200, 300))
        self._upload(source, {payee: amount for payee, amount in cents.items() if amount})

    def _revert(self) -> None:
        source = self._random.choice(_SOURCES)
        if earlier := self._uploads[source][:-1]:
            self._upload(source, earlier[-1])
            self._note("reverts")

    def _approve(self) -> None:
        pipeline = self._last_id
        if "finance" in self.app.pipelines.explain(pipeline).stage("pay").signals:
            (shares,) = self.app.pipelines.results(pipeline, "shares")
            self.app.pipelines.signal(pipeline, "finance", by="ann")
            assert isinstance(shares, list)
            self._approved = dict(shares)
            dict.update(self._released, self._approved)
            self._is_rejected = False
            self._note("approvals", shares)

    def _reject(self) -> None:
        self.app.pipelines.reject(self._last_id, "finance", "the figures look wrong")
        self._is_rejected = True
        self._approved = {}
        self._note("rejections")

    def _wait_long(self) -> None:
        if self.counts["payout nights: long waits"] < _LONG_WAITS_MAX:
            days = self._random.choice((1.1, 1.1, 9))  # after nine, its pipelines are deleted
            self._note("long waits", days)
            self._kit.advance(days=days)

    def _break_bank(self) -> None:
        self._faults[self._random.choice(_PAYEES)] = self._random.choice(_BANK_FAULTS)
        self._note("faults of the bank", self._faults)

    def _settle(self) -> None:
        """Do as the errors say: retry what the bank has not paid, and pay the rest by hand."""
        self._faults.clear()
        for failure in self.app.pipelines.failures(self._last_id, "pay"):
            share = failure.args.get("share")
            if not isinstance(share, list) or "ctx.key" in failure.cause:
                continue
            payee, cents = share
            if self._paid[payee] == self._reported[payee]:
                self.app.jobs.replay(failure.job)
                self._note("retried items", payee)
            else:
                self.app.pipelines.give_up(failure.job, "settled by hand")
                self._paid[payee] = cents
                self._note("items settled by hand", payee)

    def _deploy(self) -> None:
        if not self._is_declared:
            self._is_declared = True
            self._release()
            self._note("late declarations")

    def _cancel(self) -> None:
        self.app.pipelines.cancel(self._last_id)
        self._note("cancellations")

    def _run_again(self) -> None:
        if self._is_declared:  # otherwise, this is a request to pay twice
            self.app.schedules.run("payouts", due=_DAY, again=True, overlap=True)
            self._note("reruns")

    def _check(self) -> None:
        if self._violations:
            raise Violation(self._violations[0])
        expected = self._sum_statements()
        wrong = {payee for payee in _PAYEES if self._paid[payee] != expected[payee]}
        all_findings = findings(self.app.wait(find_facts(self.app.wait(self.app.store()))))
        # A note counts only if it names the day, as that of a rejection does.
        problems = [
            finding
            for finding in all_findings
            if finding.severity is not Severity.NOTE
            or (finding.about == "schedule payouts" and str(_DAY) in finding.text)
        ]
        for problem in problems:
            if problem.problem == "vanished_items":  # it excuses only the payees that it names
                wrong -= {*problem.detail.split(", ")}
                self._note("reports of vanished items", problem.detail)
        subjects = ("schedule payouts", f"pipeline {self._last_id}")
        reports = [
            problem.text
            for problem in problems
            if problem.about in subjects and problem.problem != "vanished_items"
        ]
        is_stopped = self.app.schedules.runs("payouts")[-1].state == "cancelled"
        if not wrong:
            self._note("right results")
        elif reports:
            self._note("reported results", *reports)
        elif is_stopped and all(self._paid[payee] == self._released[payee] for payee in wrong):
            self._note("rejected or cancelled results")
        else:
            raise Violation(f"paid {dict(self._paid)} for {dict(expected)}, unreported")
