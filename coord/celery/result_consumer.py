"""Waits for results with watches, never by polling. Results nobody waits for are not watched.

Which result objects are waited for is kept here and not in Celery's own tables. These differ
between its versions, and some lose an object when another one of the same task ends.
"""

import math
import threading
import time
from _thread import RLock
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any
from weakref import WeakMethod, WeakValueDictionary, finalize

from attrs import define, field
from celery import states
from celery.backends.asynchronous import BaseResultConsumer
from celery.exceptions import TimeoutError as CeleryTimeoutError

from coord.celery.cluster_connection import ClusterConnection
from coord.celery.outage_retries import waiting
from coord.celery.result_watches import ResultWatches
from coord.client.concurrency.greenlets import Signal
from coord.process import forks as process

INTERVAL_S = 1.0
"""How often `on_interval` is called during a wait, as with Redis."""

OnMessage = Callable[[dict[str, Any]], object]


@define(eq=False)
class _Wait:
    """One thread or greenlet that waits.

    Attributes:
        left: the result objects it still waits for, by identity.
        on_message: called with each state that is received.
        ended: those of them whose tasks have ended.
        signal: set when there is something new.
    """

    left: dict[int, Any]
    on_message: OnMessage | None = None
    ended: deque[Any] = field(factory=deque)
    signal: Signal = field(factory=Signal)


class ResultConsumer(BaseResultConsumer):  # type: ignore[misc]
    """Celery's result consumer. Any number of threads may wait at the same time."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._reset()

    def _reset(self) -> None:
        self._pid = process.pid
        self._received: deque[bytes] = deque()
        self._dispatching = threading.RLock()
        self._waits: set[_Wait] = set()
        self._awaited: dict[str, dict[int, Any]] = {}
        """The result objects that are waited for, by task and identity."""
        self._unwatched: deque[str] = deque()
        """Awaited tasks of which no states are received yet."""
        self._weak: WeakValueDictionary[str, Any] = WeakValueDictionary()
        """Result objects that get their states only while the program keeps them, by task."""
        self._weak_unwatched: WeakValueDictionary[str, Any] = WeakValueDictionary()
        """More of these, of which no states are received yet."""
        self._changing = RLock()
        """Held while `_awaited` is changed."""
        self._watches: ResultWatches | None = None
        self._cluster: ClusterConnection | None = None

    def on_after_fork(self) -> None:
        """Forget the parent's connection and threads in a forked child."""
        self._reset()

    # --- which results are awaited ----------------------------------------------------------

    def add(self, result: Any) -> None:
        """Pass the present state of a task to a result object, and all later ones.

        This begins when a thread waits for any result. Many programs never do, and would only
        collect the states of each group they send.
        """
        with self._changing:
            awaited = self._awaited.setdefault(result.id, {})
            if id(result) in awaited:
                return
            awaited[id(result)] = result
        self._unwatched.append(result.id)
        if self._waits:
            self._watch_awaited()

    def add_weakly(self, result: Any) -> None:
        """Like `add`, but with a weak reference. Celery asks for this for each task of a group."""
        self._weak_unwatched[result.id] = result
        if self._waits:
            self._watch_awaited()

    def remove(self, result: Any) -> None:
        """Pass no more states to a result object.

        The garbage collector calls this with each object that it deletes, at any moment. Those are
        not awaited, because that would keep them; so nothing is locked for them.
        """
        if id(result) not in self._awaited.get(result.id, ()):
            return
        with self._changing:
            awaited = self._awaited.get(result.id, {})
            if awaited.pop(id(result), None) is None:
                return
            if not awaited:
                del self._awaited[result.id]
        self._notify_watches(result.id, is_new=False)
        for wait in tuple(self._waits):
            if id(result) in wait.left:
                wait.ended.append(result)
                wait.signal.set()

    def start(self, initial_task_id: str, **kwargs: Any) -> None:
        """Receive the states of the first task."""
        self.consume_from(initial_task_id)

    def consume_from(self, task_id: str) -> None:
        """Receive the present state of an awaited task and all later ones."""
        self._unwatched.append(task_id)
        self._watch_awaited()

    def cancel_for(self, task_id: str) -> None:
        """Receive no more states of a task, unless a thread is waiting for it."""
        self._weak_unwatched.pop(task_id, None)
        if self._weak.pop(task_id, None) is not None:
            self._notify_watches(task_id, is_new=False)
        for result in tuple(self._awaited.get(task_id, {}).values()):
            if not self._is_waited_for(result):
                self.remove(result)

    def _is_waited_for(self, result: Any) -> bool:
        return any(id(result) in wait.left for wait in tuple(self._waits))

    def _watch_awaited(self) -> None:
        """Watch the tasks awaited since the last call, or all of them on a new connection."""
        cluster: ClusterConnection = self.backend.cluster
        if cluster is not self._cluster:
            with self._changing:
                self._watches = ResultWatches(
                    self.backend.store, _weakly(self._receive), self.backend.task_keyprefix
                )
                self._cluster = cluster
            self._unwatched.extend(tuple(self._awaited))
            self._unwatched.extend(
                async_result.id for ref in self._weak.valuerefs() if (async_result := ref())
            )
        with suppress(KeyError):
            while True:
                self._watch_weakly(*self._weak_unwatched.popitem())
        with suppress(IndexError):
            while True:
                self._notify_watches(self._unwatched.popleft(), is_new=True)

    def _watch_weakly(self, task_id: str, result: Any) -> None:
        if not result.on_ready.ready and not self._is_waited_for(result):
            self._weak[task_id] = result
            self._unwatched.append(task_id)
            finalize(result, _weakly(self._notify_watches), task_id, is_new=False).atexit = False

    def _notify_watches(self, task_id: str, *, is_new: bool) -> None:
        if self._cluster is not None:
            self._cluster.call_soon(self._update_watch, self._watches, task_id, is_new)

    def _update_watch(self, watches: ResultWatches, task_id: str, is_new: bool) -> None:
        """Start or stop a watch by whether its task is awaited now; calls may be out of order."""
        key = self.backend.get_key_for_task(task_id)
        if task_id not in self._awaited and task_id not in self._weak:
            watches.remove(key)
        elif is_new:
            watches.add(key)

    # --- waiting ----------------------------------------------------------------------------

    def as_ended(
        self,
        results: Iterable[Any],
        timeout: float | None = None,
        on_interval: Callable[[], object] | None = None,
        on_message: OnMessage | None = None,
        **_: object,
    ) -> Iterator[Any]:
        """Yield each of these result objects when its task has ended.

        Args:
            results: the result objects, of single tasks.
            timeout: for how many seconds; None for ever. With 0, only what is there already counts.
            on_interval: called whenever something has changed, and at least every second.
            on_message: called with each state of any awaited task.

        Raises:
            celery.exceptions.TimeoutError: some tasks have not ended in time.
        """
        end_s = None if timeout is None else time.monotonic() + timeout
        with self._waiting(results, on_message) as wait:
            for result in list(wait.left.values()):
                if result.on_ready.ready:
                    wait.ended.append(result)
                else:
                    self.add(result)
            while True:
                while wait.ended:
                    if (ended := wait.left.pop(id(wait.ended.popleft()), None)) is not None:
                        yield ended
                if not wait.left:
                    return
                left_s = INTERVAL_S if end_s is None else end_s - time.monotonic()
                if left_s > 0:
                    wait.signal.wait(min(left_s, INTERVAL_S))
                    self._process_received()
                elif not self._has_present(wait):
                    raise CeleryTimeoutError("The operation timed out.")
                if on_interval:
                    # Celery reads the states of the parents here, as of a chord's header.
                    with waiting(math.inf if end_s is None else end_s - time.monotonic()):
                        on_interval()

    def _wait_for_pending(self, result: Any, **kwargs: Any) -> Iterator[Any]:
        return self.as_ended([result], **kwargs)

    def drain_events(self, timeout: float | None = None) -> None:
        """Process the states received, or wait for the next one.

        Raises:
            socket.timeout: nothing was received in time.
        """
        with self._waiting() as wait:
            if not self._received and not wait.signal.wait(timeout):
                raise TimeoutError
            self._process_received()

    @contextmanager
    def _waiting(
        self, results: Iterable[Any] = (), on_message: OnMessage | None = None
    ) -> Iterator[_Wait]:
        if process.pid != self._pid:
            self._reset()  # a fork that Celery has not noticed
        wait = _Wait({id(async_result): async_result for async_result in results}, on_message)
        self._waits.add(wait)
        try:
            self._watch_awaited()
            yield wait
        finally:
            self._waits.discard(wait)
            with self._changing:  # or another thread could begin to wait in between
                for result in wait.left.values():
                    if not any(result.on_ready.listeners) and not self._is_waited_for(result):
                        self.remove(result)

    def _has_present(self, wait: _Wait) -> bool:
        """Ask the cluster once more before a wait is given up. Return whether a task has ended."""
        keys = [
            self.backend.get_key_for_task(async_result.id) for async_result in wait.left.values()
        ]
        self._received.extend(filter(None, self.backend.mget(keys)))
        self._process_received()
        return bool(wait.ended)

    def _process_received(self) -> None:
        # If another thread is processing the states, wait until it has updated all results.
        with self._dispatching:
            while self._received:
                self.on_state_change(self.backend.decode_result(self._received.popleft()), None)

    def on_state_change(self, meta: dict[str, Any], message: Any) -> None:
        """Pass a state to whoever waits for it."""
        for wait in tuple(self._waits):
            if wait.on_message:
                wait.on_message(meta)
        if meta["status"] in states.READY_STATES:
            task_id = meta["task_id"]
            if (weak := self._weak.pop(task_id, None)) is not None:
                self._notify_watches(task_id, is_new=False)
                weak._maybe_set_cache(meta)
            for result in tuple(self._awaited.get(task_id, {}).values()):
                result._maybe_set_cache(meta)  # calls `remove`

    def _receive(self, key: bytes, value: bytes) -> None:
        """Add a state to those received. Called on the client's thread."""
        self._received.append(value)
        awaited = tuple(
            self._awaited.get(key.removeprefix(self.backend.task_keyprefix).decode(), ())
        )
        waits = tuple(self._waits)
        concerned = [wait for wait in waits if any(result in wait.left for result in awaited)]
        for wait in concerned or waits:  # one thread is enough, and many may be waiting
            wait.signal.set()


def tasks_of(result: Any) -> list[Any]:
    """Return the results of single tasks that a result consists of, those of inner groups, too."""
    members = getattr(result, "results", None)
    if members is None:
        return [result]
    return [*tasks_of(member) for member in members]


def _weakly(method: Callable[..., object]) -> Callable[..., object]:
    """Return a function that calls a method without keeping its object, and so its connection."""
    reference = WeakMethod(method)
    return lambda *args, **options: (live_method := reference()) and live_method(*args, **options)
