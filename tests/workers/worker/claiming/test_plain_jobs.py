"""Which jobs skip the checks for features, and that those checks would have found nothing."""

import msgspec
import pytest
from msgspec.structs import replace

from coord.protocol.model import KeyValue
from coord.workers.child_protocol import Snoozed
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.headers import APPLICATION, MODULE
from coord.workers.jobs.job import FLOW, Backoff, Job, JobId, encode_job
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.bulk_transitions import can_end_many
from coord.workers.jobs.lifecycle.indexes import indexes_of
from coord.workers.worker.claiming.plain_jobs import is_plain
from coord.workers.worker.held_job import NO_JOB, HeldJob, before_start

FULL_JOB = Job(
    "send", {"to": 1}, created_unix_ms=1, due_unix_ms=2, attempts_max=2, soft_limit_ms=3,
    backoff=Backoff(patient=True), hard_limit_ms=4, result_ttl_ms=5, checked=True, retry_for_ms=6,
    headers={MODULE: "shop.mail"}, _type_notes={"to": "note"},
)  # fmt: skip
STORED_FIELDS = msgspec.json.decode(encode_job(FULL_JOB))


def claim(value: bytes, claims: int = 1) -> KeyValue:
    return KeyValue(b"key", value, 7, 7, 1, 3, claims)


def hold(job: Job, *, plain: bool) -> HeldJob:
    return HeldJob(JobId("q", "1"), claim(encode_job(job)), job, 1, is_plain=plain)


@pytest.mark.parametrize("job", [Job("send"), FULL_JOB])
def test_the_skipped_checks_find_nothing_in_a_plain_job(job: Job) -> None:
    held = hold(job, plain=False)
    assert is_plain(job, held.kv)
    assert before_start(held, "w", UNIX_MS_MAX) is None
    held.prepare_start(UNIX_MS_MAX, is_short=True)
    assert not any((held.needs_record, held.is_key_expired, held.needs_token))
    assert not any((attempts.has_losses(job, 1), attempts.crashes(job)))
    assert attempts.released(job) is job
    assert can_end_many(job)
    assert not list(indexes_of(job))


def test_any_other_field_needs_the_checks() -> None:
    for name in {*Job.__struct_encode_fields__, "of_a_newer_release"} - STORED_FIELDS.keys():
        value = msgspec.json.encode(STORED_FIELDS | {name: 1})
        assert not is_plain(FULL_JOB, claim(value)), name


@pytest.mark.parametrize(
    "fields",
    [
        {"attempts_max": 1},
        {"name": NO_JOB},
        {"headers": {MODULE: "shop.mail", APPLICATION: "shop"}},
        {"args": {FLOW: 1}},
        {"args": {"file": b"bytes"}, "tags": ("a",)},
    ],
)
def test_some_values_need_the_checks(fields: dict[str, object]) -> None:
    job = replace(FULL_JOB, **fields)
    assert not is_plain(job, claim(encode_job(job)))


def test_a_job_with_a_lost_claim_needs_the_checks() -> None:
    assert not is_plain(FULL_JOB, claim(encode_job(FULL_JOB), claims=2))


def test_a_plain_job_can_be_cancelled_before_its_start() -> None:
    held = hold(FULL_JOB, plain=True)
    held.cancel("not needed")
    decision = before_start(held, "w", 9)
    assert decision is not None
    assert decision.ending.cause == "not needed"


def test_a_changed_job_is_no_longer_plain() -> None:
    started = attempts.started(FULL_JOB, 1, 1, in_company=False)
    for change in (
        lambda held: held.note_record(started, 0.0),
        lambda held: held.update_claim(started, encode_job(started)),
        lambda held: held.record_output(Snoozed(1, 1, 1), "w", 9),
        lambda held: held.set_headers({}),
        HeldJob.record_progress,
        HeldJob.record_losses,
    ):
        change(held := hold(FULL_JOB, plain=True))
        assert not held.is_plain
    assert not hold(FULL_JOB, plain=True).reduced_to(started).is_plain
