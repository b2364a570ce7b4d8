"""The stored codes that say why a stage did not run or a pipeline stopped.

The field `cause` is only for people.
"""

GATE_TIMEOUT = "gate_timeout"
NOT_NEEDED = "not_needed"  # its jobs raised Skip, or it follows a skipped stage
UNCHANGED = "unchanged"  # an earlier stage has stated the same data version as in the last run
REJECTED = "rejected"  # a reviewer has rejected the stage's approval; also the code of the run
AFTER_REJECTION = "after_rejection"  # it depends on a rejected stage
IMPOSSIBLE_GATE = "impossible_gate"  # it failed, because its gate cannot open without a person

STAGE_FAILED = "stage_failed"
TIMEOUT = "timeout"
CANCELLED = "cancelled"
