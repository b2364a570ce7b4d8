"""The JSON of gates and pipelines, which older versions and programs read: it must not change."""

import json
from pathlib import Path

import msgspec
import pytest

from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    Drained,
    Ended,
    JobExists,
    Leaf,
    LeafState,
    PipelineDone,
    QueueSize,
    Signal,
    SignalRecord,
    Size,
    Time,
    Waited,
    evaluate,
)
from coord.workers.gates.gate import Gate, GateEvent, GateState
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.json_form import as_json
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.stops import cancel_steps

GOLDEN = Path(__file__).parents[2] / "golden"

EVERY_KIND: Condition = AllOf(
    (
        QueueSize("q", 3),
        QueueSize("q", 1, "dead"),
        AnyOf((JobExists("q:5-1"), JobExists("q:5-2", ended=True))),
        Signal("go"),
        Time(5000),
    )
)
EVERY_KIND_JSON = (
    '{"type":"all","of":[{"type":"queue","queue":"q","at_least":3,"place":"ready"},'
    '{"type":"queue","queue":"q","at_least":1,"place":"dead"},{"type":"any","of":['
    '{"type":"job","job":"q:5-1","ended":false},{"type":"job","job":"q:5-2","ended":true}]},'
    '{"type":"signal","name":"go"},{"type":"time","at_unix_ms":5000}]}'
)
PIPED_JSON = (
    '{"name":"p","stages":[{"name":"s","jobs":[{"name":"f"}]},{"name":"t","jobs":[{"name":"f"}],'
    '"gate":{"type":"any","of":[{"type":"ended","stage":"s"},'
    '{"type":"size","stage":"s","at_least":2,"well":true}]}}]}'
)


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (Gate("g", EVERY_KIND), f'{{"name":"g","condition":{EVERY_KIND_JSON}}}'),
        (
            Gate("g", Signal("go"), "q", "empty", "nightly"),
            '{"name":"g","condition":{"type":"signal","name":"go"},"queue":"q","rearm":"empty",'
            '"note":"nightly"}',
        ),
        (GateState(False, 7), '{"is_open":false,"since_unix_ms":7}'),
        (
            GateState(True, 7, ("by hand",), True, 2),
            '{"is_open":true,"since_unix_ms":7,"by":["by hand"],"by_hand":true,"openings":2}',
        ),
        (GateEvent(7, "set"), '{"unix_ms":7,"what":"set"}'),
        (
            GateEvent(7, "signal go", ("by ann",), "ann"),
            '{"unix_ms":7,"what":"signal go","by":["by ann"],"user":"ann"}',
        ),
        (
            SignalRecord(7, "ann", "green", "bob"),
            '{"unix_ms":7,"by":"ann","message":"green","user":"bob"}',
        ),
        (
            Pipeline(
                "p",
                (
                    Stage("s", (JobTemplate("f"),)),
                    Stage(
                        "t", (JobTemplate("f"),), gate=AnyOf((Ended("s"), Size("s", 2, well=True)))
                    ),
                ),
            ),
            PIPED_JSON,
        ),
    ],
)
def test_gates_and_pipelines_are_stored_as_before(value: msgspec.Struct, text: str) -> None:
    assert msgspec.json.encode(value).decode() == text
    assert msgspec.json.decode(text, type=type(value)) == value


def test_conditions_on_waits_drained_queues_and_pipelines_are_stored_as_before() -> None:
    parts = (
        Waited("q", for_ms=5),
        Drained("r"),
        PipelineDone("p", False, within_ms=7),
        QueueSize("q", 1, "claimable"),
    )
    stored = (GOLDEN / "conditions-1.json").read_bytes().strip()
    assert msgspec.json.encode(Gate("g", AnyOf(parts))) == stored
    assert msgspec.json.decode(stored, type=Gate) == Gate("g", AnyOf(parts))


def test_the_members_of_batches_are_stored_as_before() -> None:
    values = (
        Gate("g", Signal("go"), "q", "empty", admit_late=True),
        GateState(True, 7, openings=1, batch_revision=42),
        Job("f", in_line_revision=40),
    )
    stored = (GOLDEN / "batch-members-1.json").read_bytes().strip()
    assert msgspec.json.encode(values) == stored
    assert msgspec.json.decode(stored, type=tuple[Gate, GateState, Job]) == values


def test_cancels_are_stored_as_before() -> None:
    places = PipelinePlaces(Places())
    puts = [put for hard in (True, False) for put in cancel_steps(places, "ID", "why", hard=hard)]
    stored = (GOLDEN / "cancels-1.txt").read_bytes().splitlines()
    assert [put.key + b" " + put.value for put in puts] == stored


def _state(leaf: Leaf) -> LeafState:
    return LeafState(1, 1, 900, "by ann: green") if isinstance(leaf, Signal) else LeafState(0, 2)


def test_a_verdict_is_printed_as_before() -> None:
    told = evaluate(AllOf((AnyOf((Signal("go"), Time(5000))), QueueSize("q", 2))), _state)
    assert json.dumps(as_json(told)) == (
        '{"condition": "all of", "holds": false, "value": 1, "target": 2, "since_unix_ms": 0, '
        '"by": "", "parts": [{"condition": "any of", "holds": true, "value": 1, "target": 1, '
        '"since_unix_ms": 900, "by": "", "parts": [{"condition": "signal go was given", '
        '"holds": true, "value": 1, "target": 1, "since_unix_ms": 900, "by": "by ann: green", '
        '"parts": []}, {"condition": "it is 1970-01-01 00:00:05Z", "holds": false, "value": 0, '
        '"target": 2, "since_unix_ms": 0, "by": "", "parts": []}]}, '
        '{"condition": "at least 2 jobs ready in queue q", "holds": false, "value": 0, '
        '"target": 2, "since_unix_ms": 0, "by": "", "parts": []}]}'
    )
