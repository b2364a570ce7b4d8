"""Pipelines: stages of jobs that run in dependency order.

    from coord.workers.pipelines import Collect, ForEach, Pipeline, PipelineStore, Stage

Names are imported on first use, because a worker needs only a few of them.

Defining and starting:
  spec, checks  the definition of a pipeline, and its validation
  building/     creates it from job functions, or from a file
  run, keys     its stored progress
  store, start  `PipelineStore`, for programs
  data_flow     which stages use the data of which others (no I/O)

Running:
  plan                     decides the next step (no I/O)
  retry_deadlines          ends the retries of a stage before the run's deadline (no I/O)
  chore, stepper, release  the steward carries it out, and enqueues the jobs of a stage
  cache, tally             the steward's copy of unfinished pipelines; the job counts of a stage
  gating/, stage_gates     read what the gates of stages wait for; follow it for the steward
  overlap_lock             lets later runs start while the gate of a run needs a person
  lock_queue               gives that lock to the earliest run that is ready (no I/O)
  starting_stages          checks a stage that opens against the other runs of its period
  other_runs               reads what those runs have done
  items/, job_notes        keep a rerun from repeating effects; tell each job about that
  spawns                   the jobs that a running job adds to a stage
  added_periods            gives a period to the jobs of runs that were started without `covers`
  data_versions            ends a recomputation at a stage whose data is unchanged (no I/O)
  unchanged_runs           finds the versions and results of the run before a recomputation

Results and status:
  results, explanation  what stages returned, and what they wait for
  review                what a recomputation repeats and changes, for its reviewer
  lookup                reads the progress of one pipeline
  result_pages          results that are too large for one value
  passed_types          passes the classes of results on to later stages
  progress              follows the progress of a pipeline or a group of jobs
  job_explanation       why one job does not run, with the state of its pipeline
  cause_codes           why a stage did not run or a pipeline stopped

Stopping and deleting:
  cancellation, stops  decide how to cancel, and tell workers which jobs must stop
  stage_jobs           cancels the unfinished jobs of a stage, and requeues its failed ones
  journals             finds and deletes the journals of a stage's durable functions
  cleanup, dead_jobs   delete expired pipelines; delete the dead jobs of a pipeline

Retrying and repairing:
  retry_plan, adaptation   what a retry runs, also with a changed definition (no I/O)
  retries, repair          prepare the transaction of a retry; commit it
  option_changes           gives the retried jobs their current options
  renames, dependents      the stages that a release has renamed; the schedules that a repair
                           outdates
  job_repair               retries or gives up one job
  missing_inputs           checks whether later stages can run without a skipped result
  replacement              finds the later run that has replaced a pipeline
  run_steps                whether durable functions have recorded steps in a run
  earlier_failures         keeps the errors and logs of a stage that a repair restarts
  stage_reset              deletes the old results and jobs of a stage that restarts
"""

from coord.public_names import public_dir
lazy from coord.workers.errors import (
    NothingToRetry,
    PipelineEnded,
    PipelineFailed,
    PipelineStillRunning,
    UnknownPipeline,
)
lazy from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Approval,
    Drained,
    Ended,
    JobExists,
    PipelineDone,
    QueueSize,
    RunTime,
    Signal,
    Size,
    Time,
    Waited,
)
lazy from coord.workers.pipelines.job_explanation import explain_job
lazy from coord.workers.pipelines.progress import GroupProgress, PipelineProgress
lazy from coord.workers.pipelines.results import Failure
lazy from coord.workers.pipelines.retry_plan import StageRetry
lazy from coord.workers.pipelines.run import Run, RunState, StageState
lazy from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage
lazy from coord.workers.pipelines.store import PipelineStore

__all__ = [
    "AllOf",
    "AnyOf",
    "Approval",
    "Collect",
    "Drained",
    "Ended",
    "Failure",
    "ForEach",
    "GroupProgress",
    "JobExists",
    "JobTemplate",
    "NothingToRetry",
    "Pipeline",
    "PipelineDone",
    "PipelineEnded",
    "PipelineFailed",
    "PipelineProgress",
    "PipelineStillRunning",
    "PipelineStore",
    "QueueSize",
    "Run",
    "RunState",
    "RunTime",
    "Signal",
    "Size",
    "Stage",
    "StageRetry",
    "StageState",
    "Time",
    "UnknownPipeline",
    "Waited",
    "explain_job",
]
__dir__ = public_dir(__name__)
