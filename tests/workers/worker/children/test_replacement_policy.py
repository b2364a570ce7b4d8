"""Which failures are evidence of a broken process."""

import itertools
import random

import pytest

from coord.workers.worker.children.failure_streaks import ChildRecord, Failure, ReplacementPolicy
from coord.workers.worker.children.start_errors import StartObstacle, read_obstacle

BAD_INPUT = "ValueError"
EXPIRED = "shop.TokenExpired"
REFUSED = "ConnectionRefusedError: [Errno 111] Connect call failed"


class Child:
    """Runs one attempt per second. The first has succeeded."""

    def __init__(self):
        self.policy = ReplacementPolicy()
        self.record = ChildRecord()
        self.clock = itertools.count(1)
        self.succeed()

    def succeed(self, job="healthy"):
        self.policy.add_success(self.record, "save", [job])

    def fail(self, error_type, job, attempt=1, *, can_wait=False, started_s=None):
        """Return whether the failure replaces the child."""
        now_s = next(self.clock)
        started_s = now_s if started_s is None else started_s
        failure = Failure("save", str(job), attempt == 1, started_s, now_s, error_type, can_wait)
        is_suspect = self.policy.add_failure(self.record, failure)
        if is_replaced := is_suspect and self.policy.request_replacement(self.record, failure):
            self.record = ChildRecord(ready_s=now_s)
        return is_replaced

    def count_jobs_until_replaced(self, error_type, **facts):
        return next(job for job in range(1, 1000) if self.fail(error_type, job, **facts))

    def recover_from(self, error_type):
        self.fail(error_type, "harmless")
        self.succeed()


@pytest.mark.parametrize(("can_wait", "jobs"), [(False, 3), (True, 16)])
def test_a_child_in_which_every_job_fails_is_replaced(can_wait, jobs):
    assert Child().count_jobs_until_replaced(EXPIRED, can_wait=can_wait) == jobs


def test_a_job_gets_a_new_process_even_if_its_error_is_usual():
    child = Child()
    child.recover_from(EXPIRED)
    assert [child.fail(EXPIRED, "only", attempt) for attempt in (1, 2, 3)] == [False, False, True]


def test_retries_of_usual_errors_count_only_after_five_minutes():
    child = Child()
    child.recover_from(BAD_INPUT)
    assert child.count_jobs_until_replaced(BAD_INPUT, attempt=2) == 301


@pytest.mark.parametrize("share", [0.01, 0.2, 0.5, 0.8])
def test_a_steady_share_of_failures_replaces_nothing_but_hides_no_breakage(share):
    child = Child()
    draw = random.Random(1).random
    for job in range(3000):
        if draw() < share:
            assert not child.fail(BAD_INPUT, job)
        else:
            child.succeed()
    assert child.count_jobs_until_replaced(BAD_INPUT) <= 25 / (1 - share)


def test_replacements_that_help_cause_no_backoff():
    child = Child()
    for _ in range(10):
        assert child.count_jobs_until_replaced(EXPIRED) == 3
        child.succeed("3")


def test_bad_input_costs_few_processes_and_delays_no_other_replacement():
    child = Child()
    replacements = 0
    for job in range(720):  # an hour
        replacements += sum(child.fail(BAD_INPUT, job, attempt) for attempt in range(1, 6))
        child.succeed()
    assert replacements == 5
    assert child.count_jobs_until_replaced(EXPIRED) == 3


@pytest.mark.parametrize(
    ("error", "obstacle"),
    [
        (REFUSED, StartObstacle.OUTAGE),
        ("ConnectionResetError: [Errno 104]", StartObstacle.OUTAGE),
        ("PoolTimeout: pool initialization incomplete", StartObstacle.OUTAGE),
        ("OperationalError: database is locked", StartObstacle.RESOURCE_TAKEN),
        (BAD_INPUT, StartObstacle.UNKNOWN),
    ],
)
def test_the_startup_error_of_a_replacement_child_is_classified(error, obstacle):
    assert read_obstacle(f"its hook around_process failed: {error}") is obstacle


def test_attempts_that_fail_together_count_once():
    child = Child()
    assert not any(child.fail(EXPIRED, job, started_s=0) for job in range(100))


def test_a_token_that_keeps_expiring_costs_few_jobs_without_retries():
    policy = ReplacementPolicy()
    for expiry in range(10):
        now_s = 600.0 * expiry
        child = ChildRecord(ready_s=now_s, succeeded_s={"send": now_s})
        policy.add_success(child, "send", [f"good {expiry}"])
        failed_s = now_s + 599
        failures = (
            Failure(
                "send", f"{expiry} {n}", True, failed_s, failed_s, "Expired", is_only_attempt=True
            )
            for n in range(20)
        )
        assert any(
            policy.add_failure(child, failure) and policy.request_replacement(child, failure)
            for failure in failures
        )
