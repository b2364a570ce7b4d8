"""The commands that show what a failing job holds up, and that end its retries."""

import asyncio
import json

from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.lifecycle.error_kinds import kind_of
from coord.workers.jobs.states import State

CAUSE = 'Traceback:\n  File "shop.py", line 1, in send\n    raise Declined\nshop.Declined: no'
FAILING = Job("send", due_unix_ms=2**42, attempts_max=10).with_attempt(Attempt(5, CAUSE))


def enqueue(coord_command, job=FAILING):
    return asyncio.run(coord_command.store.enqueue("mail", job))


def read(coord_command, job_id):
    status = asyncio.run(coord_command.store.find(job_id))
    return status.state, status.job.attempts_max


def test_show_names_the_waiting_work_and_both_remedies(coord_command):
    ordered = Job("send", due_unix_ms=2**42, limits=("@order.ann",))
    job_id = enqueue(coord_command, ordered.with_attempt(Attempt(5, CAUSE)))
    next_id = enqueue(coord_command, ordered)
    text = coord_command("job", "show", job_id).stdout
    assert "holds up  1 job with order key ann\n" in text
    assert "no_retry_for=[shop.Declined]" in text
    assert f"coord job end-retries {job_id}" in text
    shown = json.loads(coord_command("job", "show", job_id, "-w", "json").stdout)
    assert shown["blocks"] == ["1 job with order key ann"]
    assert "no_retry_for" not in coord_command("job", "show", next_id).stdout


def test_the_retries_of_one_job_end(coord_command):
    job_id = enqueue(coord_command)
    other_id = enqueue(coord_command)
    assert coord_command("job", "end-retries", job_id).exit_code == 0
    assert read(coord_command, job_id) == (State.READY, 6)
    assert read(coord_command, other_id) == (State.LATER, 10)
    assert "Ended the retries of" in coord_command("activity").stdout


def test_the_retries_of_an_error_group_end(coord_command):
    job_ids = [enqueue(coord_command), enqueue(coord_command)]
    group_id = f"mail:{kind_of(FAILING).hash}"
    result = coord_command("errors", "--end-retries", group_id, "--yes")
    assert "ended the retries of 2 jobs" in result.stdout
    assert {read(coord_command, job_id) for job_id in job_ids} == {(State.READY, 6)}
    assert coord_command("errors", "--end-retries", "mail:unknown", "--yes").exit_code != 0
