"""Waits for the threads, tasks and subprocesses that a failed or cancelled step has started.

This "work" could otherwise run concurrently with another attempt of the step, or with an undo.
`child.started_work` has the rules for each kind of work.
"""

from collections.abc import Iterator

from coord.workers.flows.replay.effects import Invoke
from coord.workers.functions.context import unwrap_group


def wait_for_work(invoke: Invoke, error: Exception | None = None) -> Iterator[float]:
    """Yield seconds to sleep until the work has ended, or `--cancel-grace` is over.

    The caller sleeps, so this serves both `Flow` and `AsyncFlow`. If work outlives the wait,
    `invoke.has_left_work` is set and the job keeps owning that work. The replay then suspends the
    function; see `replay.step_attempts`.

    Args:
        invoke: the attempt of the step. Its `log` also tracks the work that it has started.
        error: what the step has raised; None if it was cancelled.
    """
    work = invoke.log.work
    if work is not None:
        yield from work.wait_for_grace(None if error is None else unwrap_group(error))
        invoke.has_left_work = work.is_running()
    if not invoke.has_left_work:
        invoke.log.release_work()
