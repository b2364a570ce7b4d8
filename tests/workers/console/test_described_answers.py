"""OpenAPI describes every field of every answer. `check_described` also sees all other tests."""

from typing import Any, TypedDict

import msgspec
import pytest

from coord.workers.formatting.gate_text import explanation_json as gate_json
from coord.workers.formatting.pipeline_text import explanation_json, run_json
from coord.workers.gates.conditions import Evaluation, Signal
from coord.workers.gates.explanation import GateExplanation
from coord.workers.gates.gate import Gate, GateState
from coord.workers.json_form import as_json
from coord.workers.pipelines.explanation import PipelineExplanation, StageExplanation
from coord.workers.pipelines.run import Run, StageRun
from coord.workers.worker_registry import WorkerEntry
from tests.workers.console.conftest import find_undescribed

pytest.importorskip("starlette")


def test_no_operation_answers_with_an_untyped_object():
    from coord.workers.console.routes import OPERATIONS

    untyped = (Any, dict[str, Any], list[dict[str, Any]], dict, list)
    assert [each.name for each in OPERATIONS if each.types["return"] in untyped] == []


def test_an_undescribed_field_is_found():
    class Row(TypedDict):
        name: str

    class Page(msgspec.Struct):
        rows: list[Row]

    data = {"rows": [{"name": "sms", "units": 3}], "after": ""}
    assert sorted(find_undescribed(data, msgspec.convert(data, Page))) == ["after", "units"]


def test_answers_have_all_fields_that_commands_print():
    from coord.workers.console.api import gates, pipelines, workers

    run = Run("wages", {"sum": StageRun()}, 0)
    stage = StageExplanation("sum", StageRun(), 0, 0, {})
    verdict = Evaluation("go", False, 0, 1)
    gate = GateExplanation(Gate("truck", Signal("go")), GateState(False, 0), verdict, 0, ())
    worker = as_json(WorkerEntry("w", "host", 1, "", (), 1)) | {"functions": None}
    for data, kind in (
        (run_json("1", run), pipelines.PipelineRow),
        (explanation_json(PipelineExplanation("1", run, (stage,))), pipelines.PipelineDetails),
        (gate_json(gate), gates.GateRow),
        (worker, workers.WorkerRow),
    ):
        assert list(find_undescribed(data, msgspec.convert(data, kind))) == []
