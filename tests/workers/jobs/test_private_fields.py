"""Bookkeeping that is stored with a job does not become public."""

import inspect
import json

import msgspec
import pytest
from msgspec.structs import replace

from coord.protocol.model import KeyValue
from coord.workers.jobs.calls.options import OPTIONS
from coord.workers.jobs.job import Attempt, Job, JobId, JobOutcome, decode_job, encode_job
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.json_form import as_json
from tests.releases.shop_site import PREVIOUS

NEW_PUBLIC_FIELDS = {f"Job.{option}" for option in OPTIONS}
"""Add a field only if users need it: every later release has to keep it."""


class NewerJob(Job, frozen=True):
    __module__ = Job.__module__
    _hidden_ms: int = 0


class NewerAttempt(Attempt, frozen=True):
    __module__ = Job.__module__
    _hidden: int = 0


class NewerOutcome(JobOutcome, frozen=True):
    __module__ = Job.__module__
    _hidden: int = 0


ATTEMPT = NewerAttempt(1, "failed", _hidden=7)
JOB = NewerJob("send", history=(ATTEMPT,), failed_step=ATTEMPT, _hidden_ms=7)
OUTCOME = NewerOutcome(State.DEAD, "send", history=(ATTEMPT,), _hidden=7)


def list_public_parameters(record):
    return [name for name in inspect.signature(record).parameters if not name.startswith("_")]


def json_forms(job, outcome):
    job_id = JobId.parse("mail:5000000000000012a0000")
    status = JobStatus(job_id, State.DEAD, KeyValue(b"key", b"", 1, 1, 1, 0, 0), job, outcome)
    return dict(status), as_json([status, job, job.history, outcome])


@pytest.mark.parametrize("record", [Job, Attempt, JobOutcome])
def test_a_new_stored_field_is_private_unless_it_is_listed_as_public(record):
    lines = (PREVIOUS / "stored-fields.txt").read_text().split()
    released = {line.removeprefix("jobs.") for line in lines}
    names = list(record.__struct_fields__)
    assert names == sorted(names, key=lambda name: name[0] == "_"), "private fields come last"
    public = {f"{record.__name__}.{name}" for name in names if name[0] != "_"}
    assert public - released - NEW_PUBLIC_FIELDS == set(), "begin its name with an underscore"


def test_a_private_field_is_not_part_of_the_interface():
    class Grown(Job, frozen=True):
        __module__ = Job.__module__
        _hidden_ms: int = 0
        shown: int = 0

    parameters = inspect.signature(Grown).parameters
    assert set(parameters) - set(inspect.signature(Job).parameters) == {"shown"}
    assert inspect.signature(NewerJob) == inspect.signature(Job)
    assert list_public_parameters(NewerOutcome) == list_public_parameters(JobOutcome)


@pytest.mark.parametrize("job", [JOB, decode_job(encode_job(JOB))], ids=["known", "newer release"])
def test_a_private_field_is_stored_but_not_shown(job):
    attempt = Attempt(1, "failed")
    plain_job = Job("send", history=(attempt,), failed_step=attempt)
    plain_outcome = JobOutcome(State.DEAD, "send", history=(attempt,))
    assert json_forms(job, OUTCOME) == json_forms(plain_job, plain_outcome)
    stored = json.loads(encode_job(replace(job, snoozes=1)))
    assert stored["_hidden_ms"] == stored["history"][0]["_hidden"] == 7


def test_underscores_in_the_data_of_users_are_shown():
    class Document(msgspec.Struct):
        _id: int

    job = Job("send", {"_id": 1}, headers={"_trace": "a"})
    for shown in (dict(job), as_json(job)):
        assert (shown["args"], shown["headers"]) == ({"_id": 1}, {"_trace": "a"})
    assert as_json(Document(1)) == {"_id": 1}
