"""An application's jobs in pipelines, and the blocking faces of pipelines and gates."""

import pytest

from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.jobs.calls.options import Unique
from coord.workers.jobs.job import Backoff
from coord.workers.pipelines.building.stages import listed, template
from coord.workers.pipelines.run import decode_pipeline, encode
from coord.workers.pipelines.spec import CheckedCall, JobTemplate, Pipeline, Stage

app = App()


@app.job(queue="io", priority=7, max_attempts=2, limits=("disk.{disk}",), expires_after=0.5)
def read(path: str, disk: str) -> int:
    return len(path) + len(disk)


def test_a_checked_call_becomes_a_job_with_all_its_options() -> None:
    assert listed(read.options(tags=("t",), backoff=Backoff(base_ms=5)).call("x", "a")) == (
        JobTemplate(
            "read",
            {"path": "x", "disk": "a"},
            "io",
            7,
            ("t",),
            attempts_max=2,
            backoff=Backoff(base_ms=5),
            expires_after_ms=500,
            limits=("disk.a",),
        ),
    )


def test_a_checked_call_is_stored_as_an_ordinary_job_template() -> None:
    (call,) = listed(read.call("x", "a"))
    kept = decode_pipeline(encode(Pipeline("p", (Stage("s", (call,)),)))).stages[0].jobs[0]
    assert (type(call), type(kept)) == (CheckedCall, JobTemplate)
    assert kept == call


def test_a_template_takes_the_rest_of_its_arguments_later_and_its_limits_are_named_then() -> None:
    assert template(read, disk="b").args == {"disk": "b"}
    assert template(read, disk="b").limits == ("disk.b",)
    assert template(read, path="x").with_arg("disk", "c").job("", 0).limits == ("disk.c",)


def test_a_delay_has_no_meaning_in_a_pipeline() -> None:
    with pytest.raises(Misuse, match="its own delay or start time"):
        listed(read.options(delay=0.001).call("x", "a"))


def test_the_job_of_a_stage_is_enqueued_without_its_unique_key() -> None:
    job = read.options(unique=Unique(key="{path}", policy="keep"))
    for call in (template(job, path="x", disk="a"), *listed(job.call("x", "a"))):
        assert call.job("group", 0).unique == ""
