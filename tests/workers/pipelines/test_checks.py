"""Pipelines that cannot run are refused with what is wrong, and nothing of them is kept."""

import pytest

from coord.errors import Misuse
from coord.testing.local import in_loop
from coord.workers.gates.conditions import AllOf, Ended, JobExists, Signal, Size
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.run import decode_pipeline, encode
from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage
from simulation.jobs.harness.pipeline_world import PipelineWorld

A = (JobTemplate("a"),)


def _p(*stages: Stage) -> Pipeline:
    return Pipeline("p", stages)


BAD = [
    (_p(), "has no stages"),
    (Pipeline("a/b", (Stage("s", A),)), "pipeline 'a/b'"),
    (Pipeline("p", (Stage("s", A),), keep_ms=0), "keep_ms 0"),
    (_p(Stage("s", A), Stage("s", A)), "two stages are named 's'"),
    (_p(Stage("s", A, after=("t",))), "stage 's' names stage 't', which does not exist"),
    (_p(Stage("s", A, gate=Ended("t"))), "names stage 't'"),
    (_p(Stage("s")), "has no jobs"),
    (_p(Stage("s", A, after=("s",))), "cycle: s -> s"),
    (
        _p(
            Stage("r", A, after=("t",)),
            Stage("s", A, gate=AllOf((Size("r", 1),))),
            Stage("t", for_each=ForEach("s", JobTemplate("b"), "x")),
        ),
        "cycle: r -> t -> s -> r",
    ),
    (_p(Stage("s", A), Stage("t", A, collect=Collect(("s",), JobTemplate("b")))), "one of jobs"),
    (
        _p(Stage("s", A), Stage("t", collect=Collect((), JobTemplate("b")))),
        "at least one stage",
    ),
    (
        _p(Stage("s", A), Stage("t", for_each=ForEach("s", JobTemplate("b"), ""))),
        "needs `arg`",
    ),
    (_p(Stage("s", A, gate=Size("s", 0))), "is always true"),
    (_p(Stage("s", A, gate=JobExists("q:4"))), "job id 'q:4'"),
    (_p(Stage("s", A, gate=Signal("a b"))), "signal 'a b'"),
    (_p(Stage("s", A, on_failure="retry")), "together, or neither"),
    (_p(Stage("s", A, retries=1)), "together, or neither"),
    (_p(Stage("s", A, feeds=("t",)), Stage("t")), "does not wait for its end"),
    (_p(Stage("s", (JobTemplate(""),))), "stage 's', job 0: a job's name"),
    (_p(Stage("s", (JobTemplate("a", queue="a/b"),))), "queue 'a/b'"),
    (_p(Stage("s", (JobTemplate("a", priority=10),))), "priority 10"),
    (_p(Stage("s", (JobTemplate("a", limits=("{x}",)),))), "'{x}' cannot be filled in"),
    (_p(Stage("s", (JobTemplate("a", attempts_max=0),))), "attempts_max 0"),
    (
        _p(Stage("s", (JobTemplate("a", {"x": "y" * 600_000}),))),
        "the maximum is 524288",
    ),
    (_p(Stage("s", (JobTemplate("a", {"x": object()}),))), "cannot be stored"),
    (_p(*(Stage(f"s{n}", A) for n in range(1001))), "1001 stages"),
]


@pytest.mark.parametrize(("pipeline", "said"), BAD)
@in_loop
async def test_an_invalid_pipeline_is_rejected_and_the_problem_is_named(
    pipeline: Pipeline, said: str
) -> None:
    world = PipelineWorld()
    with pytest.raises(Misuse, match=said):
        await world.store.start(pipeline)
    assert await world.count(b"coord/") == 0


def test_stages_may_be_named_in_any_order_and_feed_those_after_them() -> None:
    check(
        _p(
            Stage("last", collect=Collect(("mid",), JobTemplate("c"))),
            Stage("mid", after=("first",)),
            Stage("first", A, feeds=("mid", "last")),
        )
    )


@pytest.mark.parametrize("value", [b"", b"{}", b"{", b"\xff", b'{"name": "p", "x": 1}'])
def test_decoding_detects_an_invalid_pipeline(value: bytes) -> None:
    with pytest.raises(Misuse, match="no pipeline"):
        decode_pipeline(value)


@pytest.mark.parametrize("arg", [1, "text", [1, {"a": None}], b"\x00\xff"])
def test_arguments_come_back_as_they_were(arg: object) -> None:
    pipeline = _p(
        Stage("s", (JobTemplate("a", {"x": arg}),), gate=AllOf((Signal("go"), Size("s", 1))))
    )
    assert decode_pipeline(encode(pipeline)) == pipeline
