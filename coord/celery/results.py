"""The result backend `coord://`. It waits for results with watches, and never replaces a success.

Keys, after the prefix of the URL: result/TASK and group/GROUP, each under a lease that deletes it
when results expire. The first byte of a value marks a success, so that the store itself can refuse
to replace it.

If results and broker use the same keys of the same cluster, one transaction stores the success of a
task and deletes its message. No crash can come between the two, and the worker need not write an
acknowledgement.

A task does not wait until `task_track_started` has stored its state, so callers can see `PENDING`
for a few more milliseconds. `update_state` always waits.
"""

import os
import threading
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from celery import states
from celery.backends.asynchronous import AsyncBackendMixin
from celery.backends.base import BaseKeyValueStoreBackend
from kombu.exceptions import EncodeError
from kombu.utils.encoding import bytes_to_str

from coord.celery.address import address_of
from coord.celery.chords import Chords
from coord.celery.cluster_connection import ClusterConnection
from coord.celery.outage_retries import recording
from coord.celery.passwords import hide_passwords
from coord.celery.pipeline import send_groups_at_once
from coord.celery.result_consumer import ResultConsumer, tasks_of
from coord.celery.result_store import ResultStore
from coord.errors import ErrorCode, MaybeDone, Misuse, Unavailable
from coord.protocol.requests import TxnOp


class Results(AsyncBackendMixin, BaseKeyValueStoreBackend):  # type: ignore[misc]
    """A result backend. It takes the same URL as the broker."""

    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True
    persistent = True
    task_keyprefix = "result/"
    group_keyprefix = "group/"
    chord_keyprefix = "chord/"

    def __init__(self, app: Any, url: str | None = None, **kwargs: Any) -> None:
        super().__init__(app, url=url, **kwargs)
        send_groups_at_once()  # the first group connects to the broker when it sends a task
        hide_passwords()
        self._failure_expires = app.conf.get("result_failure_expires")
        self.thread_safe = True
        self.address = address_of(url or "coord://")
        self._connected: tuple[ClusterConnection, ResultStore] | None = None
        self._connecting = threading.Lock()
        self.result_consumer = ResultConsumer(
            self, app, self.accept, self._pending_results, self._pending_messages
        )
        self._chords = Chords(self)

    @property
    def cluster(self) -> ClusterConnection:
        """This process's connection; the first use connects."""
        return self._connect()[0]

    @property
    def store(self) -> ResultStore:
        """The stored results, for coroutines that are passed to `cluster.run`."""
        return self._connect()[1]

    def _connect(self) -> tuple[ClusterConnection, ResultStore]:
        if self._connected is None or not self._connected[0].is_usable:
            with self._connecting:
                if self._connected is None or not self._connected[0].is_usable:
                    cluster = ClusterConnection(self.address, use_reserve=True)
                    store = cluster.run(_new_store(cluster, self.address.prefix))
                    self._connected = (cluster, store)
        return self._connected

    def as_uri(self, include_password: bool = False) -> str:
        """Return the URL for logs, without user, space and options."""
        return str(self.url) if include_password else f"coord://{self.address.hosts}"

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        """Whether a failed call may be repeated."""
        return isinstance(exc, Unavailable | MaybeDone)

    # --- keys and values --------------------------------------------------------------------

    def get(self, key: bytes) -> bytes | None:
        """Return a value, or None if it does not exist."""
        return self.mget([key])[0]

    def mget(self, keys: Iterable[bytes]) -> list[bytes | None]:
        """Return the values of several keys, None for each that does not exist."""
        return self.cluster.run(self.store.read(list(keys)))

    def set(self, key: bytes, value: str | bytes) -> None:
        """Store a value until results expire."""
        self.cluster.run(self.store.write(key, value, self._ttl_ms(), is_success=False))

    def delete(self, key: bytes) -> None:
        """Delete a value."""
        self.cluster.run(self.store.delete(key))

    def forget(self, task_id: str) -> None:
        """Delete the result of a task."""
        super().forget(task_id)
        self.result_consumer.cancel_for(task_id)

    def mark_as_done(
        self,
        task_id: str,
        result: Any,
        request: Any = None,
        store_result: bool = True,
        state: str = states.SUCCESS,
    ) -> None:
        """Store the result of a successful task, and count the task if it belongs to a chord."""
        message = self._message_deletion(request)
        if message and store_result and not request.chord and not request.ignore_result:
            self.store_result(task_id, result, state, request=request, message=message)
        else:  # the message of a chord's task is deleted only after the chord has counted the task
            super().mark_as_done(task_id, result, request, store_result, state)

    @recording()
    def mark_as_failure(self, *args: Any, **kwargs: Any) -> None:
        """Store a failure, pass it on to the task's chain and chord, and send its callbacks."""
        super().mark_as_failure(*args, **kwargs)

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: Any = None,
        request: Any = None,
        message: Sequence[TxnOp] = (),
        **kwargs: Any,
    ) -> Any:
        """Store a state, unless the task has already succeeded.

        The same transaction runs the operations `message`, which delete the task's message.

        Raises:
            EncodeError: the result is too large. Celery then fails the task with this error, and
                this is stored without the arguments of the task.
        """
        meta = self._get_result_meta(
            result=result, state=state, traceback=traceback, request=request
        )
        try:
            self._write_meta(task_id, meta, message, waits=not _is_start(state, result, request))
        except Misuse as error:
            if error.code is not ErrorCode.VALUE_TOO_LARGE:
                raise
            why = EncodeError(f"the result of task {task_id} cannot be stored: {error}")
            if state not in states.EXCEPTION_STATES:
                raise why from error
            # Without any result, the caller would wait forever.
            failure = self.prepare_exception(why)
            self._write_meta(
                task_id, self._get_result_meta(failure, state, traceback=None, request=None), ()
            )
        return result

    @recording()
    def _write_meta(
        self, task_id: str, meta: dict[str, Any], message: Sequence[TxnOp], *, waits: bool = True
    ) -> None:
        meta["task_id"] = bytes_to_str(task_id)
        key = self.get_key_for_task(task_id)
        value = self.encode(meta)
        is_success = meta["status"] == states.SUCCESS
        store = self.store
        ttl_ms = self._ttl_ms(meta["status"])
        if not waits:
            self.cluster.call_soon(store.write_soon, key, value, ttl_ms)
            return
        self.cluster.run(store.write(key, value, ttl_ms, is_success=is_success, also=message))

    def _ttl_ms(self, state: str = states.SUCCESS) -> int:
        expires_s = self.expires
        if state == states.FAILURE and self._failure_expires is not None:
            expires_s = self.prepare_expires(self._failure_expires)
        return int(float(expires_s or 0) * 1000)

    def _message_deletion(self, request: Any) -> list[TxnOp]:
        """Return the operation that deletes a task's message, or none if that is not possible.

        The transport has put the key into the message. It only counts with the same login, because
        the message of another broker is not at this key.
        """
        info = (getattr(request, "properties", None) or {}).get("delivery_info") or {}
        login, key, large_body = info.get("held") or ("", "", "")
        if login != self.address.login:
            return []
        return [self.store.large.delete_with(key.encode(), large_body.encode())]

    # --- waiting ----------------------------------------------------------------------------

    def add_pending_result(
        self, result: Any, weak: bool = False, start_drainer: bool = True
    ) -> Any:
        """Pass the states of a task to a result object from now on, the present one first."""
        if start_drainer:
            # Under gevent, it calls callbacks although nobody waits.
            self.result_consumer.drainer.start()
        if weak:
            self.result_consumer.add_weakly(result)
        else:
            self.result_consumer.add(result)
        return result

    def remove_pending_result(self, result: Any) -> Any:
        """Pass no more states to a result object. The garbage collector calls this, too."""
        self.result_consumer.remove(result)
        return result

    def iter_native(self, result: Any, no_ack: bool = True, **kwargs: Any) -> Iterator[Any]:
        """Yield ID and state of each task of a group when it has ended, and inner groups last."""
        self._ensure_not_eager()
        members = {id(member) for member in result.results}
        for task in self.result_consumer.as_ended(tasks_of(result), **kwargs):
            if id(task) in members:
                yield task.id, task._get_task_meta()
        for member in result.results:
            if hasattr(member, "results"):
                yield member.id, member.children

    # --- chords -----------------------------------------------------------------------------

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        """Add one task to the header of a chord."""
        self._chords.add_task(chord_id)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Set the number of tasks in the header of a chord."""
        self._chords.start(group_id, chord_size)

    def apply_chord(self, header_result_args: Any, body: Any, **kwargs: Any) -> None:
        """Store the structure of a header that contains groups."""
        self._chords.store_structure(header_result_args)

    @recording()
    def on_chord_part_return(self, request: Any, state: str, result: Any, **kwargs: Any) -> None:
        """Count a finished task of a header. After the last one, send the body."""
        self._chords.count(request, state, result)

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        return super().__reduce__(
            args, {**(kwargs or {}), "expires": self.expires, "url": self.url}
        )


def _is_start(state: str, result: Any, request: Any) -> bool:
    """Whether a state is the one that `task_track_started` stores before the task runs.

    The task does not wait for it, or prefetched tasks could not run during an outage.
    """
    if state != states.STARTED or type(result) is not dict:
        return False
    return result == {"pid": os.getpid(), "hostname": getattr(request, "hostname", None)}


async def _new_store(cluster: ClusterConnection, prefix: bytes) -> ResultStore:
    return ResultStore(cluster.client, prefix)
