"""The index build as a pipeline: scan, parse in parallel, merge, publish.

The merge waits for a gate that opens when all batches have succeeded. Merge and publication are in
a queue from which only the elected builder takes jobs.
"""

import msgspec

from coord.cli.demo.index import keys
from coord.cli.demo.index.keys import Root
from coord.workers.gates.conditions import Ended
from coord.workers.pipelines.spec import Call, Collect, ForEach, Pipeline, Stage

STAGES = ("scan", "parse", "merge", "publish")


def index_pipeline(roots: list[Root], directory: str) -> Pipeline:
    """Return the pipeline that indexes `roots`, with its files in the shared `directory`."""
    shared: dict[str, object] = {"directory": directory}
    scan = Call("scan", {"roots": msgspec.to_builtins(roots), **shared}, keys.QUEUE)
    parse = ForEach("scan", Call("parse", shared, keys.QUEUE), "batch")
    merge = Collect(("parse",), Call("merge", shared, keys.BUILD_QUEUE), "partials")
    publish = Collect(("merge",), Call("publish", {}, keys.BUILD_QUEUE), "merged")
    return Pipeline(
        "index",
        (
            Stage("scan", jobs=(scan,), id_arg="build"),
            Stage("parse", for_each=parse),
            Stage("merge", collect=merge, gate=Ended("parse"), id_arg="build"),
            Stage("publish", collect=publish),
        ),
    )
