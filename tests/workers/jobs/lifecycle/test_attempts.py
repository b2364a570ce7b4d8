"""All short histories of a job, against a model that only counts starts."""

import re
from itertools import product
from pathlib import Path

import pytest
from attrs import define

from coord.protocol.model import KeyValue
from coord.workers.jobs.job import Attempt, Job, decode_job, encode_job
from coord.workers.jobs.lifecycle import attempts

ROOT = Path(__file__).parents[4]
FIELDS = "tries|lost_at|was_lost|started_claim|started_in_company|crashes"
ROUNDS = (
    "lost unstarted",
    "lost apart",
    "lost in company",
    "lost after progress",
    "regained, then lost",
    "returned",
    "failed",
    "parked",
)


@define
class Model:
    """What the count must be: starts since the last progress, less those that were spared."""

    most: int
    starts: int = 0
    crashes: int = 0

    def lose(self, *, in_company: bool) -> None:
        self.crashes += 1
        self.starts += not (in_company and 1 < self.most == self.starts + 1)


def play(most: int, history: tuple[str, ...]) -> None:
    stored, claims, model = Job("f", attempts_max=most), 0, Model(most)
    for step in (*history, "lost unstarted"):
        assert decode_job(encode_job(stored)) == stored
        if step == "parked":
            stored, claims = attempts.parked(stored, KeyValue(b"k", b"", 9, 9, 1, 0, claims)), 0
            continue
        claims += 1
        claimed = attempts.claimed(stored, claims)
        job, attempt = claimed.job, claimed.attempt
        assert (attempt, attempts.crashes(job)) == (model.starts + 1, model.crashes), history
        assert attempts.used(job) == model.starts
        assert attempts.has_losses(stored, claims) or job == stored
        if attempt > most:
            return
        if step == "lost unstarted":
            continue
        stored = attempts.started(job, claims, attempt, in_company=step == "lost in company")
        assert attempts.current(stored) == attempts.used(stored) == attempt
        if step == "returned":
            stored, claims = attempts.waiting_for(attempts.released(stored), attempt), 0
        elif step == "failed":
            stored = attempts.released(attempts.ended(stored)).with_attempt(Attempt(attempt, "no"))
            claims, model.starts, model.crashes = 0, attempt, 0
        else:
            if step == "lost after progress":
                stored, model.starts, model.crashes = attempts.progressed(stored), 0, 0
            claims += step == "regained, then lost"
            model.lose(in_company=step == "lost in company")


@pytest.mark.parametrize("most", [1, 2, 3])
def test_only_starts_are_attempts_in_every_short_history(most: int) -> None:
    for history in product(ROUNDS, repeat=4):
        play(most, history)


def test_without_trust_every_lost_claim_is_an_attempt() -> None:
    job = attempts.started(Job("f"), 2, 1, in_company=False)
    claimed = attempts.claimed(job, 5, trusts_records=False)
    assert (claimed.attempt, claimed.losses) == (4, 3)
    assert [run.number for run in claimed.job.history] == [1, 2, 3]


def test_a_crash_counts_until_a_run_has_an_outcome() -> None:
    job = attempts.crashed(attempts.crashed(Job("f")))
    assert (attempts.crashes(job), attempts.must_record(job, 1)) == (2, True)
    assert attempts.ended(job) == attempts.reset(job) == Job("f")


def test_no_other_module_of_the_framework_names_the_fields() -> None:
    """`lost` is too common a word to search for, and means nothing without `tries`."""
    use = re.compile(rf"job\.({FIELDS})\b|\b({FIELDS})=")
    files = (ROOT / "workers").rglob("*.py")
    naming = {path.name for path in files if use.search(path.read_text())}
    assert naming == {"attempts.py", "job.py"}
