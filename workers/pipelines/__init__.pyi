"""For type checkers; written by `make api` from the list in `__init__.py`."""

from coord.workers.app.stages import listed as listed
from coord.workers.app.stages import template as template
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
