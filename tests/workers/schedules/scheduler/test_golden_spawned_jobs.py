"""The stored jobs of a run, and requests to continue it, keep their meaning."""

from pathlib import Path

import msgspec
import pytest

from coord.workers import App, Kit, Limit, State
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.job import decode_job, encode_job
from coord.workers.schedules.scheduler.requested_runs import StopRequest

GOLDEN = Path(__file__).parents[3] / "golden" / "fan_outs"
RUN = "promo/0000000000000001-19ca8a03e80"


@pytest.mark.parametrize(("name", "revision"), [("spawned_job", 0), ("continued_job", 112)])
def test_a_job_of_a_run_is_read_and_written_as_it_was_stored(name, revision):
    stored = (GOLDEN / f"{name}.json").read_bytes()
    job = decode_job(stored)
    assert (job._spawned_in, job._resumed_revision) == (RUN, revision)
    assert encode_job(job) == stored


@pytest.mark.parametrize(
    ("name", "state"), [("spawned_job", State.CANCELLED), ("continued_job", State.DONE)]
)
def test_only_a_continued_job_passes_an_earlier_stop(name, state):
    app = App()
    app.job(name="send", queue="mail")(lambda to: None)
    app.declare_limit("provider", Limit(concurrency=1))
    with Kit(app, start="2026-03-01T09:01:00Z") as kit:
        kit.client.put(FamilyKeys(app.places).stop(RUN), "wrong price")
        job_id = app.jobs.enqueue("mail", decode_job((GOLDEN / f"{name}.json").read_bytes()))
        kit.run()
        assert app.handle(job_id).status().state is state


def test_requests_to_continue_are_read_and_written_as_they_were_stored():
    stored = (GOLDEN / "resume_requests.jsonl").read_bytes()
    requests = msgspec.json.Decoder(StopRequest).decode_lines(stored)
    assert requests == [StopRequest(1, "", resume=kind) for kind in ("stopped", "failed")]
    assert msgspec.json.Encoder().encode_lines(requests) == stored
