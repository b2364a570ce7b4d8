"""The work on one item of a partitioner, from its claim to its end. It sends no requests.

Invariant: one attempt runs at a time, and `has_ended` becomes true only after the last one has
returned. An attempt is followed by another if it raises, or if somebody else changes the item's
value.
"""

import asyncio
import contextvars
import logging
import threading
import traceback
from collections.abc import Awaitable, Callable
from typing import Any

from attrs import evolve, field, frozen

from coord.client import ops
from coord.client.put_observer import put_observer
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.partitions.keys import Failure
from coord.recipes.parts.timer import WallTimer

RETRY_S_MIN = 1.0
RETRY_S_MAX = 60.0
RECOVERED_S = 5.0  # a retry that runs this long has succeeded, unless the failure took longer
SLOW_FAILURE_S_MAX = 150.0  # an attempt that ran longer had worked, before it failed
STUCK_S = 10.0  # work that takes longer to stop is reported
ERROR_CHARS_MAX = 1_000
OWN_VALUES_MAX = 1_024  # writes of the work that the member has not seen in the store yet

log = logging.getLogger("coord")


@frozen
class Share:
    """An item assigned to a member.

    Attributes:
        item: the name of the item.
        value: its value when this call of the work began.
        key: the key of its claim.
        token: increases with each new holder.
        cancelled: set when the work must stop. Blocking work has to check it, or wait for it.
    """

    item: str
    value: bytes
    key: bytes
    token: int
    cancelled: threading.Event = field(factory=threading.Event, eq=False, repr=False)

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this hold has ended."""
        return ops.created(self.key, "==", self.token)


type Work = Callable[[Share], Awaitable[Any]]


class HeldItem:
    """Runs `work` for a claimed item, and starts immediately.

    Args:
        share: the claim.
        kv: the item's own key.
        member: the name of the holder.
        work: the user's function.
        changed: called with this object when `failure` or `has_ended` has changed.

    Attributes:
        failure: what is wrong with the item, or None.
        error: the exception of the last attempt, until the item has recovered.
    """

    def __init__(
        self,
        share: Share,
        kv: KeyValue,
        member: str,
        work: Work,
        changed: Callable[[HeldItem], None],
    ) -> None:
        self.share = share
        self.failure: Failure | None = None
        self.error: BaseException | None = None
        self.is_stopping = False
        self._kv = kv
        self._member = member
        self._work = work
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._own_values: list[int] = []
        """Hashes of the values that the last attempt has written to the item, oldest first."""
        self._began_s = 0.0
        self._run()

    @property
    def has_ended(self) -> bool:
        """Whether it was stopped, and no work is running any more."""
        return self.is_stopping and self._task is None

    @property
    def is_caller(self) -> bool:
        """Whether the running code was called by this item's work."""
        return put_observer.get() == self._note_put

    def follow(self, kv: KeyValue) -> None:
        """Take the item's current key, and restart the work if somebody else has changed it."""
        earlier = self._kv
        if kv.mod_revision <= earlier.mod_revision or self.is_stopping:
            return
        self._kv = kv
        if (digest := hash(kv.value)) in self._own_values:
            del self._own_values[: self._own_values.index(digest) + 1]
        elif kv.value != earlier.value:
            self._interrupt()

    def stop(self) -> None:
        """Cancel the work permanently, without waiting for its end."""
        if not self.is_stopping:
            self.is_stopping = True
            self._interrupt()

    def _interrupt(self) -> None:
        if self._task is None:
            self._after_interruption()
        elif not self.share.cancelled.is_set():  # cancelling twice would interrupt its cleanup
            self.share.cancelled.set()
            self._task.cancel()
            self._call_later(STUCK_S, self._report_stuck)

    def _after_interruption(self) -> None:
        self._cancel_timer()
        self._clear_failure()
        if self.is_stopping:
            self._changed(self)
        else:
            self._start()

    def _start(self) -> None:
        """Begin another attempt, with the item's current value."""
        self.share = evolve(self.share, value=self._kv.value, cancelled=threading.Event())
        self._run()

    def _run(self) -> None:
        self._began_s = self._loop.time()
        self._own_values = []
        context = contextvars.copy_context()
        context.run(put_observer.set, self._note_put)
        name = f"item {self.share.item}"
        self._task = self._loop.create_task(self._attempt(), name=name, context=context)
        self._task.add_done_callback(self._on_done)

    async def _attempt(self) -> None:
        await self._work(self.share)

    def _note_put(self, key: bytes, value: bytes) -> None:
        if key == self._kv.key:
            self._own_values.append(hash(value))
            del self._own_values[:-OWN_VALUES_MAX]

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._task = None
        self._cancel_timer()
        error = None if task.cancelled() else task.exception()
        if self.share.cancelled.is_set():
            if error is not None:
                log.warning("%s failed while it was stopping", self._label, exc_info=error)
            self._after_interruption()
        elif task.cancelled() and task.cancelling():  # from outside, as when the loop shuts down
            self._call_later(RETRY_S_MIN, self._start)
        elif task.cancelled():
            self._retry_later(RuntimeError("the work raised CancelledError"))
        elif error is not None:
            self._retry_later(error)
        else:
            self._recover()

    def _retry_later(self, error: BaseException) -> None:
        self.share.cancelled.set()  # for threads that the failed attempt has left behind
        earlier = self.failure
        attempts = 1 if earlier is None else earlier.attempts + 1
        text = "".join(traceback.format_exception_only(error)).strip()[:ERROR_CHARS_MAX]
        text = text.encode(errors="replace").decode()
        pause_s = min(RETRY_S_MIN * 2 ** min(attempts - 1, 10), RETRY_S_MAX)
        if earlier is None or type(error) is not type(self.error):
            log.warning("%s failed, and will be retried", self._label, exc_info=error)
        self.error = error
        self._report(text, attempts)
        ran_s = self._loop.time() - self._began_s
        proof_s = max(RECOVERED_S, 2 * ran_s) if ran_s < SLOW_FAILURE_S_MAX else RECOVERED_S
        self._call_later(pause_s, self._retry, proof_s)

    def _retry(self, proof_s: float) -> None:
        self._start()
        self._call_later(proof_s, self._recover)

    def _recover(self) -> None:
        if self.failure is not None:
            log.info("%s has recovered", self._label)
            self._clear_failure()

    def _report_stuck(self) -> None:
        text = f"the work is still running {STUCK_S:g} s after it was cancelled"
        log.warning("%s: %s. Blocking work must check share.cancelled", self._label, text)
        self.error = None
        self._report(text, 0, is_stuck=True)

    def _report(self, text: str, attempts: int, *, is_stuck: bool = False) -> None:
        since = self.failure.since_unix_ms if self.failure else WallTimer().now_unix_ms()
        self.failure = Failure(self._member, text, since, attempts, is_stuck)
        self._changed(self)

    def _clear_failure(self) -> None:
        if self.failure is not None:
            self.failure = None
            self.error = None
            self._changed(self)

    @property
    def _label(self) -> str:
        return f"the work on {self._kv.key.decode(errors='replace')!r}"

    def _call_later(self, delay_s: float, callback: Callable[..., None], *arguments: float) -> None:
        self._cancel_timer()
        self._timer = self._loop.call_later(delay_s, callback, *arguments)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
