"""Finds durable functions by the state that they publish, and the signal that they wait for."""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any

from attrs import frozen

from coord.errors import Misuse
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import unseal
from coord.workers.flows.history import plain
from coord.workers.flows.plain_values import BadValue, decode_value, encode_value
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import STATES, FlowKeys, check_signal_name
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.queries.listing import every_job
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

JOBS_AT_ONCE = 100
LIMIT_MAX = 100_000
_UNFINISHED = (State.RUNNING, *WAITING, State.DEAD)


@frozen
class FoundFlow:
    """A durable function that `FlowStore.find` has found.

    Attributes:
        id: the id of its job.
        status: its job, with the name and the arguments as stored.
        waits_for: the names of the signals that it waits for now.
        state: all values that it has published, in plain form.
    """

    id: JobId
    status: JobStatus
    waits_for: tuple[str, ...]
    state: dict[str, Any]


async def search(
    job_space: JobSpace,
    codecs: Codecs | None,
    queues: Iterable[str],
    name: str,
    waits_for: str,
    state: Mapping[str, object],
    limit: int,
) -> list[FoundFlow]:
    """Return the unfinished durable jobs that match all filters; see `FlowStore.find`."""
    check_whole("limit", limit, 1, LIMIT_MAX)
    jobs: list[JobStatus] = []
    for queue in queues:
        jobs += await first_matching(
            job_space, queue, _UNFINISHED, limit - len(jobs),
            lambda status: name in ("", status.name),
            waits_for=waits_for, state=state, codecs=codecs,
        )  # fmt: skip

    async def describe(status: JobStatus) -> FoundFlow:
        prefix = FlowKeys(job_space.places, status.id).prefix + STATES.encode()
        kvs, _ = await read_all(job_space.client, prefix, prefix=True)
        values = {key[len(prefix) :].decode(): plain(kv.value, codecs) for key, kv in kvs.items()}
        return FoundFlow(status.id, status, _get_awaited_signals(status), values)

    return await with_each(jobs, describe)


async def first_matching(
    job_space: JobSpace,
    queue: str,
    states: Iterable[State],
    limit: int,
    is_wanted: Callable[[JobStatus], bool],
    *,
    waits_for: str,
    state: Mapping[str, object],
    codecs: Codecs | None,
) -> list[JobStatus]:
    """Return the first unfinished functions of a queue that match all filters.

    `states` are job states, whereas `state` has the values that a function must have published.
    """
    try:
        wanted_values = {
            check_name("state", name): decode_value(encode_value(state_value))
            for name, state_value in state.items()
        }
    except BadValue as error:
        raise Misuse(f"no state can have this value: {error}") from None
    possible_states = (State.LATER,) if waits_for and check_signal_name(waits_for) else _UNFINISHED

    def may_match(status: JobStatus) -> bool:
        is_durable = status.job is not None and status.job.is_durable
        return is_durable and is_wanted(status) and waits_for in ("", *_get_awaited_signals(status))

    jobs: dict[JobId, JobStatus] = {}
    for searched_state in (
        job_state for job_state in states if job_state in possible_states and limit
    ):
        previous_count = len(jobs)
        async for batch in _filter_in_batches(
            every_job(job_space, queue, searched_state), may_match
        ):
            for name, value in wanted_values.items():
                kvs = await read_keys(
                    job_space.client,
                    [FlowKeys(job_space.places, status.id).state(name) for status in batch],
                )
                batch = [
                    status
                    for status, kv in zip(batch, kvs, strict=True)
                    if kv is not None and decode_value(unseal(codecs, kv.value)) == value
                ]
            jobs.update((status.id, status) for status in batch)
            if len(jobs) - previous_count >= limit:
                break
    return sorted(jobs.values(), key=lambda status: status.id.item)[:limit]


async def _filter_in_batches(
    jobs: AsyncIterator[JobStatus], is_wanted: Callable[[JobStatus], bool]
) -> AsyncIterator[list[JobStatus]]:
    batch: list[JobStatus] = []
    async for status in jobs:
        if is_wanted(status):
            batch.append(status)
        if len(batch) == JOBS_AT_ONCE:
            yield batch
            batch = []
    yield batch


def _get_awaited_signals(status: JobStatus) -> tuple[str, ...]:
    return status.job.signals if status.job and status.state is State.LATER else ()
