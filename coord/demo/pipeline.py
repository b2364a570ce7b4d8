"""The index build as a pipeline: scan, parse in parallel, merge, publish.

The merge does not wait for the stage before it, but for a queue condition: the queue with the parse
jobs is drained. Those are enqueued in the transaction that ends the scan, so that queue is not
empty in between.
"""

import msgspec

from coord.demo import keys
from coord.demo.keys import Root
from coord.workers.gates.conditions import Drained
from coord.workers.pipelines.spec import Collect, JobTemplate, Pipeline, Stage

STAGES = ("scan", "parse", "merge", "publish")


def index_pipeline(roots: list[Root], directory: str) -> Pipeline:
    """Return the pipeline that indexes `roots`, with its files in the shared `directory`."""
    shared: dict[str, object] = {"directory": directory}
    scan = JobTemplate("divide", {"roots": msgspec.to_builtins(roots), **shared}, keys.QUEUE)
    merge = Collect(("scan",), JobTemplate("request_index", shared, keys.BUILD_QUEUE), "scanned")
    publish = Collect(("merge",), JobTemplate("publish", {}, keys.BUILD_QUEUE), "merged")
    return Pipeline(
        "index",
        (
            Stage("scan", jobs=(scan,), feeds=("parse",), id_arg="build"),
            Stage("parse", after=("scan",)),
            Stage("merge", collect=merge, gate=Drained(keys.QUEUE), id_arg="build"),
            Stage("publish", collect=publish),
        ),
    )
