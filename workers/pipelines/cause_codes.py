"""The stored codes that say why a stage did not run or a pipeline stopped.

The field `cause` is only for people. Releases before 0.8.0 stored no code, so this module is the
one place that recognises their sentences. Do not change those when the messages change.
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


def code_of_old_skip(cause: str) -> str:
    """Return the code of a skipped stage that was stored without one."""
    return GATE_TIMEOUT if cause.startswith("it has waited") else NOT_NEEDED


def code_of_old_stop(cause: str) -> str:
    """Return the code of a stopped pipeline that was stored without one."""
    if cause.startswith("stage "):
        return STAGE_FAILED
    return TIMEOUT if cause.startswith("timeout of ") else CANCELLED
