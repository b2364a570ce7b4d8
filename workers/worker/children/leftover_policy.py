"""Decides how long an attempt waits for the work that it has left running. No I/O.

Waiting prevents an overlap with the retry, and delays only that job. Killing the child also
prevents it, but would disturb the other jobs of a shared child. Releasing the work disturbs
nobody, but allows the overlap, so it is the last resort.

A limited wait lasts `--cancel-grace` (5 s) for a plain `def`, and 12 times as long in the shared
child. The worker then kills the child, unless other jobs are running in it. In that case, the
attempt waits until they have finished. If the work is a program or a cancelled call, new jobs
meanwhile go to a new child, unless an older shared child is still finishing its jobs.

After `--leftover-wait`, the work is released: it keeps running, and can overlap the retry. There
are two exceptions:

- Work is never released if it delays other calls in its pool, or if its job is `exclusive`,
  ordered, debounced or under a concurrency limit. The child is killed after its other jobs instead.
  For these jobs, the limited wait can end after `--cancel-grace`. After each kill of a polled call,
  the next one gets twice as long.
- A program with an open input pipe is a server if a library has started it, as Playwright does, or
  if the module that started it keeps it for later jobs. A server is not expected to end, so the
  attempt only waits for `--cancel-grace`.

A cancellation and a hard or total limit end the wait as they end a running job.
"""

from enum import Enum, auto

import msgspec

from coord.workers.child_protocol import Leftover
from coord.workers.worker.settings import PoolSettings

SHARED_GRACE_FACTOR = 12  # a minute by default, in which most slow requests end


class Action(Enum):
    """What to do about leftover work."""

    WAIT = auto()
    REPLACE = auto()  #: keep waiting, and send new jobs to a new child, so that this one empties
    KILL = auto()
    RELEASE = auto()


class WaitingAttempt(msgspec.Struct, frozen=True, kw_only=True):
    """An attempt that is waiting for its work.

    Attributes:
        kind: the kind of the work.
        waited_ms: how long it has waited.
        is_past_limit: whether its soft limit or progress timeout has passed.
        is_shared: whether it is in the shared child.
        is_exclusive: whether the job is exclusive, ordered or under a concurrency limit.
        has_neighbours: whether other jobs are making progress in its child.
        blocks_pool: whether other calls keep waiting for a pool that the work occupies.
        is_abandoned: whether the work includes a cancelled call or a program that nobody polls.
        has_timed_out: whether the job has stopped waiting for the work after a timeout.
        is_kept: whether a global variable keeps that work, so that the next run can poll it.
        earlier_kills: how often this worker has killed such work of the same function.
    """

    kind: Leftover
    waited_ms: float
    is_past_limit: bool = False
    is_shared: bool = False
    is_exclusive: bool = False
    has_neighbours: bool = False
    blocks_pool: bool = False
    is_abandoned: bool = False
    has_timed_out: bool = False
    is_kept: bool = False
    earlier_kills: int = 0


def decide(situation: WaitingAttempt, settings: PoolSettings) -> Action:
    """Return what to do now about an attempt's leftover work."""
    is_overdue = situation.waited_ms >= settings.leftover_wait_ms
    is_polling_over = situation.is_past_limit or (situation.has_timed_out and is_overdue)
    if situation.kind is Leftover.POLLED and not is_polling_over:
        return Action.WAIT
    if situation.kind is Leftover.POLLED and situation.is_kept and not situation.is_past_limit:
        return _decide_for_kept_call(situation, settings)
    if situation.kind is Leftover.SURVIVOR or situation.waited_ms < _grace_ms(situation, settings):
        return Action.WAIT
    must_end = situation.is_exclusive or situation.blocks_pool
    if must_end or not (situation.is_shared and situation.has_neighbours):
        return Action.KILL
    if is_overdue or situation.kind is Leftover.SERVER:
        return Action.RELEASE
    return Action.REPLACE if situation.is_abandoned else Action.WAIT


def _decide_for_kept_call(situation: WaitingAttempt, settings: PoolSettings) -> Action:
    """Decide about an overdue call that its job polls. It may be long, or it may be hanging."""
    if not situation.blocks_pool:
        return Action.WAIT if situation.is_exclusive else Action.RELEASE
    # After a kill, the job starts its call again. The doubling lets a long one finish eventually.
    wait_ms = settings.leftover_wait_ms * 2**situation.earlier_kills
    return Action.KILL if situation.waited_ms >= wait_ms else Action.WAIT


def _grace_ms(situation: WaitingAttempt, settings: PoolSettings) -> int:
    """Return how long the work is left alone."""
    grace_ms = settings.cancel_grace_ms
    if not situation.is_shared or situation.kind is Leftover.SERVER:
        return grace_ms
    is_worth_waiting = situation.has_neighbours and situation.kind is Leftover.CALL
    if situation.is_exclusive and not is_worth_waiting:
        return grace_ms
    return max(grace_ms, min(SHARED_GRACE_FACTOR * grace_ms, settings.leftover_wait_ms))
