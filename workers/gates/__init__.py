"""Gates: named conditions that keep a queue closed until they are true.

    from coord.workers.gates import AllOf, Gate, GateStore, QueueSize, Signal

Names are imported on first use.

Definitions:
  gate, conditions    what a gate is, and what it can wait for
  store               `GateStore`, for programs
  kind                writes a definition, also for `coord.workers.reconcile`
  condition_warnings  warnings about a condition that may never hold

Evaluating conditions:
  evaluation       evaluates a condition at one revision
  condition_reads  reads the queues, jobs and pipelines that a condition names
  windows, counts  count the jobs that have finished since a gate last opened
  explanation      why a gate is open or closed

Partitions and upstream runs:
  partitions           which partitions belong to a run, and the conditions on them (no I/O)
  partition_reads      reads the records of partitions
  partition_cache      follows those records
  partition_retention  deletes the expired ones
  unpartitioned_jobs   finds the jobs without a partition that close the gate of a run
  upstream_times       which scheduled times of another schedule a run waits for (no I/O)
  run_reads            reads the runs of those times
  run_states           evaluates `RunDone` from their states (no I/O)

Opening and closing:
  chore              the steward opens and closes the gates
  condition_watches  tells gates and stages when to evaluate their conditions again
  batch_wakeups      does the same for batch gates
  released           the jobs that a batch gate has released
"""

from coord.public_names import public_dir
lazy from coord.workers.errors import UnknownGate
lazy from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Arrived,
    Drained,
    JobExists,
    NoneDead,
    PipelineDone,
    QueueSize,
    Signal,
    Time,
    Waited,
    all_done,
)
lazy from coord.workers.gates.gate import Gate, GateState
lazy from coord.workers.gates.store import GateStore

__all__ = [
    "AllOf",
    "AnyOf",
    "Arrived",
    "Drained",
    "Gate",
    "GateState",
    "GateStore",
    "JobExists",
    "NoneDead",
    "PipelineDone",
    "QueueSize",
    "Signal",
    "Time",
    "UnknownGate",
    "Waited",
    "all_done",
]
__dir__ = public_dir(__name__)
