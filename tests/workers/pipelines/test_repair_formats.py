"""What repairs and waits store at format levels 2 and 3 is read and written as it was."""

import json
from pathlib import Path

import msgspec
import pytest

from coord.workers.gates.conditions import RunDone
from coord.workers.gates.gate import GateState
from coord.workers.gates.run_reads import _Stage, _Stages
from coord.workers.gates.windows import Mark, Opening
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import Job, JobOutcome
from coord.workers.jobs.queries.restarts import Restart
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.jobs.states import State
from coord.workers.pipelines.run import (
    OptionChange,
    Run,
    StageRun,
    StageState,
    decode_run,
    encode_run,
)
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.timetable.intervals import Cause, Interval

GOLDEN = Path(__file__).parents[2] / "golden" / "repairs-level-2.json"
REPAIRED = StageRun(
    StageState.FAILED,
    passes=(7, 9),
    changes=(OptionChange(JobTemplate("f"), JobTemplate("f", queue="large"), is_declared=True),),
    given_up=("job default:500000000000001ae0003 was given up by ann: gone",),
    is_announced=True,
)
VALUES = (
    Run("night", {"load": REPAIRED}, 5, declared={"f": '{"attempts_max":9}'}, is_partial=True),
    JobOutcome(State.DONE, "f", ended_unix_ms=5, moved_to="large:500000000000001ae0004"),
    GateState(False, 5, first=("rows:500000000000001ae0003",), is_prepared=True),
    Mark(9, {"uploads": 40}, 2, Mark(4, {"uploads": 37}, 1)),
    Opening(5, True, {"uploads": 3}, (4, 9)),
    Interval(5, Cause.RUN, continues="00000000000000360001", without_steps=True, stage="load"),
)


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_stored_values_are_read_and_written_as_they_were(value) -> None:
    stored = json.loads(GOLDEN.read_text())[type(value).__name__]
    assert decode_as(json.dumps(stored).encode(), type(value)) == value
    assert json.loads(msgspec.json.encode(value)) == stored


def test_a_repaired_run_is_stored_so_that_no_older_program_rewrites_it() -> None:
    repaired, plain = VALUES[0], Run("night", {"load": StageRun(is_announced=True)}, 5)
    stored = encode_run(repaired)
    assert json.loads(stored) == {"name": "night", "newer": json.loads(GOLDEN.read_text())["Run"]}
    assert decode_run(stored) == repaired
    assert decode_as(stored, Run) is None
    assert decode_as(encode_run(plain), Run) == plain


def test_a_repaired_run_keeps_the_fields_of_a_newer_release() -> None:
    stored = encode_run(VALUES[0]).replace(b'"is_partial"', b'"later":1,"is_partial"')
    run = decode_run(stored)
    assert run is not None
    assert json.loads(encode_run(run)) == json.loads(stored)


@pytest.mark.parametrize(
    "value",
    [
        StageRun(StageState.SKIPPED, is_outworn=True, has_run_before=True, is_stale=True),
        Opening(5, True, {}, (1, 2), 9, 7, True, {"north": 8}, 11),
        Mark(9, {"uploads": 40}, 2, lasted_ms=6, carried_unix_ms=3, guessed={"uploads": 1}),
        Run("night", {}, 5, has_own_definition=True),
        Job("f", origins=("pipeline.00000000000000360001.load", "", "q:500000000000000020000")),
        Restart(("load",), 7),
        RunOutcome("done", stale_stage="sum"),
        RunDone("load", same_day=False),
        _Stages({"load": _Stage("done", 5)}),
    ],
    ids=lambda value: type(value).__name__,
)
def test_values_of_level_3_are_read_and_written_as_they_were(value) -> None:
    stored = json.loads(GOLDEN.with_name("repairs-level-3.json").read_text())[type(value).__name__]
    assert decode_as(json.dumps(stored).encode(), type(value)) == value
    assert json.loads(msgspec.json.encode(value)) == stored
