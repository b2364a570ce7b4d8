"""Pipelines: stages of jobs that wait for each other; this module has the public names.

    from coord.workers.pipelines import Collect, ForEach, Pipeline, PipelineStore, Stage

Names are imported on first use, because a worker needs only few of them.
"""

from typing import TYPE_CHECKING

from coord.lazy_names import lazy_names

if TYPE_CHECKING:
    from coord.workers.errors import NothingToRetry as NothingToRetry
    from coord.workers.errors import PipelineEnded as PipelineEnded
    from coord.workers.errors import PipelineFailed as PipelineFailed
    from coord.workers.errors import PipelineRuns as PipelineRuns
    from coord.workers.errors import UnknownPipeline as UnknownPipeline
    from coord.workers.gates.conditions import AllOf as AllOf
    from coord.workers.gates.conditions import AnyOf as AnyOf
    from coord.workers.gates.conditions import Ended as Ended
    from coord.workers.gates.conditions import Signal as Signal
    from coord.workers.gates.conditions import Size as Size
    from coord.workers.gates.conditions import Time as Time
    from coord.workers.pipelines.from_app import listed as listed
    from coord.workers.pipelines.from_app import template as template
    from coord.workers.pipelines.job_explaining import explain_job as explain_job
    from coord.workers.pipelines.progress import GroupProgress as GroupProgress
    from coord.workers.pipelines.progress import PipelineProgress as PipelineProgress
    from coord.workers.pipelines.results import Failure as Failure
    from coord.workers.pipelines.run import Run as Run
    from coord.workers.pipelines.run import RunState as RunState
    from coord.workers.pipelines.run import StageState as StageState
    from coord.workers.pipelines.spec import Call as Call
    from coord.workers.pipelines.spec import Collect as Collect
    from coord.workers.pipelines.spec import ForEach as ForEach
    from coord.workers.pipelines.spec import Pipeline as Pipeline
    from coord.workers.pipelines.spec import Stage as Stage
    from coord.workers.pipelines.store import PipelineStore as PipelineStore
else:
    __all__, __getattr__ = lazy_names(
        __name__,
        {
            "coord.workers.gates.conditions": "AllOf AnyOf Ended Signal Size Time",
            "coord.workers.errors": (
                "NothingToRetry PipelineEnded PipelineFailed PipelineRuns UnknownPipeline"
            ),
            "coord.workers.pipelines.from_app": "listed template",
            "coord.workers.pipelines.job_explaining": "explain_job",
            "coord.workers.pipelines.progress": "GroupProgress PipelineProgress",
            "coord.workers.pipelines.results": "Failure",
            "coord.workers.pipelines.run": "Run RunState StageState",
            "coord.workers.pipelines.spec": "Call Collect ForEach Pipeline Stage",
            "coord.workers.pipelines.store": "PipelineStore",
        },
    )
