"""Waits for the work that a failed or cancelled step has started; see `child.started_work`."""

from collections.abc import Iterator

from coord.workers.flows.replay.effects import Invoke


def wait_for_work(invoke: Invoke, error: Exception | None = None) -> Iterator[float]:
    """Yield seconds to sleep until the work has ended, or the grace period is over.

    Work that is still running then remains with the job, whose run must end next.
    """
    work = invoke.log.work
    if work is not None:
        yield from work.wait_for_grace(error)
        invoke.has_left_work = work.is_running()
    if not invoke.has_left_work:
        invoke.log.release_work()
