"""What the gate of one stage is waiting for, and what to store when its wait ends."""

from collections.abc import Mapping

from attrs import field, frozen

from coord.workers.gates.condition_reads import Observation
from coord.workers.gates.conditions import Leaf
from coord.workers.gates.partitions import PartitionTally
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.pipelines.run import StageRun


@frozen
class StageObservation(Observation):
    """The state of the conditions in the gate of one stage.

    Attributes:
        opening: the transaction to commit when the stage opens.
        skipping: the transaction to commit when the run continues without the stage.
        closing: the transaction to commit when its wait ends in any other way.
        counted: the conditions that count since the last opening; see `older_counts`.
        partitioned: the conditions that were evaluated on the run's partitions.
        tallies: those partitions, by queue.
        closed_by_dead_job: the conditions that a dead job without a partition makes false.
        was_accepted: whether the stage has opened for the same scheduled time before.
        missing_text: the sources to name if the gate times out; see `source_check`.
    """

    opening: PendingTxn = EMPTY_TXN
    skipping: PendingTxn = EMPTY_TXN
    closing: PendingTxn = EMPTY_TXN
    counted: frozenset[Leaf] = field(factory=frozenset)
    partitioned: frozenset[Leaf] = field(factory=frozenset)
    tallies: Mapping[str, PartitionTally] = field(factory=dict)
    closed_by_dead_job: frozenset[Leaf] = field(factory=frozenset)
    was_accepted: bool = False
    missing_text: str = ""

    def step_to(self, after: StageRun) -> PendingTxn:
        """Return the transaction for a stage that has stopped waiting and is in state `after`."""
        if after.opened_unix_ms:
            return self.opening
        return self.skipping if after.is_skipped_at_timeout else self.closing
