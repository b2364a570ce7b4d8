"""The state of the cluster, and what needs the attention of a person."""

from typing import Any

from starlette.requests import Request

from coord.workers.console.api.statistics import read_last_hour
from coord.workers.console.chart_marks import read_activity_marks
from coord.workers.console.console import console_of
from coord.workers.console.needs import ACKNOWLEDGED, Need, find_needs
from coord.workers.console.operation import JsonObject, operation
from coord.workers.console.overview_cache import Sample
from coord.workers.doctor.failed_pushes import FailedPushes, find_failed_pushes
from coord.workers.functions import json_form
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.overview.text import as_json, head


@operation(
    "GET /overview",
    name="show_overview",
    answer={
        "head": [{"text": str, "bad": bool}],
        "needs": list[Need],
        "acknowledged": list[Need],
        "queues_count": int,
        "failed_pushes": dict[str, FailedPushes],
        **dict.fromkeys(("members", "workers", "queues", "schedules"), list[JsonObject]),
        **{"steward": str, "jobs": dict[str, int], "progress": dict[str, JsonObject]},
        "errors": list[ErrorGroup],
        "last_hour": {
            **{"period_ms": int, "total": JsonObject},
            **{"periods": list[JsonObject], "marks": list[JsonObject]},
        },
        "samples": list[Sample],
        "marks": list[JsonObject],
    },
)
async def show(request: Request) -> dict[str, Any]:
    """Return what `coord top` shows, what needs attention, and samples for the charts."""
    console = console_of(request)
    overview, rates = await console.overviews.read()
    needs = await find_needs(console, overview)
    return {
        **as_json(overview, rates),
        "head": [{"text": text, "bad": is_bad} for text, is_bad in head(overview)],
        "needs": json_form.as_json([need for need in needs if need.severity != ACKNOWLEDGED]),
        "acknowledged": json_form.as_json(
            [need for need in needs if need.severity == ACKNOWLEDGED]
        ),
        "queues_count": overview.queues_count,
        "failed_pushes": await find_failed_pushes(console.jobs.job_space, overview.errors),
        "last_hour": await read_last_hour(console),
        "samples": json_form.as_json(list(console.overviews.samples)),
        "marks": await read_activity_marks(
            console,
            min((sample.unix_ms for sample in console.overviews.samples), default=overview.unix_ms),
        ),
    }
