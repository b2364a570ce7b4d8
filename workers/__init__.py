"""The job framework: everything that applications import.

    from coord.workers import App, Context

    app = App()

    @app.job(queue="mail")
    def send(ctx: Context, to: str) -> int: ...

Names are imported on first use, because many commands need only few of them.
"""

from typing import TYPE_CHECKING

from coord.lazy_names import lazy_names

if TYPE_CHECKING:
    from coord.workers.app.app import App as App
    from coord.workers.app.call import Call as Call
    from coord.workers.app.collecting import JobResult as JobResult
    from coord.workers.app.context import Context as Context
    from coord.workers.app.control import NoRetry as NoRetry
    from coord.workers.app.control import Retry as Retry
    from coord.workers.app.control import Snooze as Snooze
    from coord.workers.app.handle import AsyncJobHandle as AsyncJobHandle
    from coord.workers.app.handle import JobHandle as JobHandle
    from coord.workers.app.hooks import Hooks as Hooks
    from coord.workers.app.json_form import as_json as as_json
    from coord.workers.app.options import Unique as Unique
    from coord.workers.errors import AppNotFound as AppNotFound
    from coord.workers.errors import BadArguments as BadArguments
    from coord.workers.errors import DuplicateJob as DuplicateJob
    from coord.workers.errors import JobFailed as JobFailed
    from coord.workers.errors import NotEnded as NotEnded
    from coord.workers.errors import NothingToRetry as NothingToRetry
    from coord.workers.errors import NothingToUndo as NothingToUndo
    from coord.workers.errors import NotKept as NotKept
    from coord.workers.errors import NotReplayable as NotReplayable
    from coord.workers.errors import PipelineEnded as PipelineEnded
    from coord.workers.errors import PipelineFailed as PipelineFailed
    from coord.workers.errors import PipelineRuns as PipelineRuns
    from coord.workers.errors import ScheduleChanged as ScheduleChanged
    from coord.workers.errors import SoftLimitExceeded as SoftLimitExceeded
    from coord.workers.errors import StillFilling as StillFilling
    from coord.workers.errors import UnknownFunction as UnknownFunction
    from coord.workers.errors import UnknownGate as UnknownGate
    from coord.workers.errors import UnknownJob as UnknownJob
    from coord.workers.errors import UnknownPipeline as UnknownPipeline
    from coord.workers.errors import UnknownSchedule as UnknownSchedule
    from coord.workers.errors import WorkerStopping as WorkerStopping
    from coord.workers.gates.conditions import AllOf as AllOf
    from coord.workers.gates.conditions import AnyOf as AnyOf
    from coord.workers.gates.conditions import Ended as Ended
    from coord.workers.gates.conditions import JobThere as JobThere
    from coord.workers.gates.conditions import QueueSize as QueueSize
    from coord.workers.gates.conditions import Signal as Signal
    from coord.workers.gates.conditions import Size as Size
    from coord.workers.gates.conditions import Time as Time
    from coord.workers.gates.gate import Gate as Gate
    from coord.workers.gates.gate import GateState as GateState
    from coord.workers.gates.store import GateStore as GateStore
    from coord.workers.limits.reading import LimitView as LimitView
    from coord.workers.limits.rule import Limit as Limit
    from coord.workers.limits.store import LimitStore as LimitStore
    from coord.workers.model.job import Backoff as Backoff
    from coord.workers.model.job import Ending as Ending
    from coord.workers.model.job import Job as Job
    from coord.workers.model.job import JobId as JobId
    from coord.workers.model.states import State as State
    from coord.workers.pipelines.from_app import listed as listed
    from coord.workers.pipelines.from_app import template as template
    from coord.workers.pipelines.job_explaining import explain_job as explain_job
    from coord.workers.pipelines.progress import GroupProgress as GroupProgress
    from coord.workers.pipelines.progress import PipelineProgress as PipelineProgress
    from coord.workers.pipelines.results import Failure as Failure
    from coord.workers.pipelines.run import Run as Run
    from coord.workers.pipelines.run import RunState as RunState
    from coord.workers.pipelines.run import StageState as StageState
    from coord.workers.pipelines.spec import Collect as Collect
    from coord.workers.pipelines.spec import ForEach as ForEach
    from coord.workers.pipelines.spec import Pipeline as Pipeline
    from coord.workers.pipelines.spec import Stage as Stage
    from coord.workers.pipelines.store import PipelineStore as PipelineStore
    from coord.workers.schedules.store import ScheduleStore as ScheduleStore
    from coord.workers.schedules.values import CatchUp as CatchUp
    from coord.workers.schedules.values import Cron as Cron
    from coord.workers.schedules.values import Every as Every
    from coord.workers.schedules.values import Once as Once
    from coord.workers.schedules.values import Overlap as Overlap
    from coord.workers.schedules.values import Schedule as Schedule
    from coord.workers.schedules.values import ScheduleRule as ScheduleRule
    from coord.workers.schedules.values import schedule_for as schedule_for
    from coord.workers.steward.chore import Chore as Chore
    from coord.workers.steward.chore import Term as Term
    from coord.workers.store.finding import Found as Found
    from coord.workers.store.jobs import JobStore as JobStore
    from coord.workers.store.new_job import NewJob as NewJob
    from coord.workers.store.new_job import WhenTaken as WhenTaken
    from coord.workers.testing.kit import AsyncKit as AsyncKit
    from coord.workers.testing.kit import Kit as Kit
    from coord.workers.testing.kit_world import StillRunning as StillRunning
    from coord.workers.testing.kit_world import Stuck as Stuck
    from coord.workers.testing.running_worker import working as working
    from coord.workers.worker.settings import CrewSettings as CrewSettings
    from coord.workers.worker.settings import WorkerSettings as WorkerSettings
    from coord.workers.worker.worker import Worker as Worker
else:
    __all__, __getattr__ = lazy_names(
        __name__,
        {
            "coord.workers.app.app": "App",
            "coord.workers.app.call": "Call",
            "coord.workers.app.collecting": "JobResult",
            "coord.workers.app.context": "Context",
            "coord.workers.app.control": "NoRetry Retry Snooze",
            "coord.workers.app.handle": "AsyncJobHandle JobHandle",
            "coord.workers.app.hooks": "Hooks",
            "coord.workers.app.json_form": "as_json",
            "coord.workers.app.options": "Unique",
            "coord.workers.errors": (
                "AppNotFound BadArguments DuplicateJob JobFailed NotEnded NotKept NotReplayable "
                "NothingToRetry NothingToUndo PipelineEnded PipelineFailed PipelineRuns "
                "ScheduleChanged SoftLimitExceeded StillFilling UnknownFunction UnknownGate "
                "UnknownJob UnknownPipeline UnknownSchedule WorkerStopping"
            ),
            "coord.workers.gates.conditions": (
                "AllOf AnyOf Ended JobThere QueueSize Signal Size Time"
            ),
            "coord.workers.gates.gate": "Gate GateState",
            "coord.workers.gates.store": "GateStore",
            "coord.workers.limits.reading": "LimitView",
            "coord.workers.limits.rule": "Limit",
            "coord.workers.limits.store": "LimitStore",
            "coord.workers.model.job": "Backoff Ending Job JobId",
            "coord.workers.model.states": "State",
            "coord.workers.pipelines.from_app": "listed template",
            "coord.workers.pipelines.job_explaining": "explain_job",
            "coord.workers.pipelines.progress": "GroupProgress PipelineProgress",
            "coord.workers.pipelines.run": "Run RunState StageState",
            "coord.workers.pipelines.results": "Failure",
            "coord.workers.pipelines.spec": "Collect ForEach Pipeline Stage",
            "coord.workers.pipelines.store": "PipelineStore",
            "coord.workers.schedules.store": "ScheduleStore",
            "coord.workers.schedules.values": (
                "CatchUp Cron Every Once Overlap Schedule ScheduleRule schedule_for"
            ),
            "coord.workers.steward.chore": "Chore Term",
            "coord.workers.store.finding": "Found",
            "coord.workers.store.jobs": "JobStore",
            "coord.workers.store.new_job": "NewJob WhenTaken",
            "coord.workers.testing.running_worker": "working",
            "coord.workers.testing.kit": "AsyncKit Kit",
            "coord.workers.testing.kit_world": "StillRunning Stuck",
            "coord.workers.worker.settings": "CrewSettings WorkerSettings",
            "coord.workers.worker.worker": "Worker",
        },
    )

if __name__ == "workers":  # imported by its old name
    from coord.old_names import stand_in

    stand_in(__name__)
