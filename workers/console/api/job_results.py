"""Operations that read and follow a job. Unlike the pages, they hide and shorten nothing."""

import asyncio
import json
import math
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager, suppress
from functools import partial
from typing import Annotated, Any, NotRequired

import msgspec
from msgspec import UNSET
from starlette.requests import Request
from starlette.responses import Response

from coord.errors import CoordError, Refused
from coord.recipes.errors import Undecodable
from coord.recipes.progress import Progress
from coord.workers.codecs.chain import Codecs, run_without_blocking
from coord.workers.console.console import console_of
from coord.workers.console.operation import (
    Wait,
    operation,
)
from coord.workers.console.responses import Failure, event_stream, server_event
from coord.workers.errors import JobFailed
from coord.workers.functions.handle import AsyncJobHandle, result_of
from coord.workers.functions.job_progress import (
    DescendantCounts,
    describe_counts,
    read_shown_progress,
)
from coord.workers.functions.publications import follow_progress
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.status import JobSummary, summarize_job
from coord.workers.jobs.states import ENDED, State

Id = Annotated[
    str, msgspec.Meta(description="The id of a job.", examples=["default:5000000000000012a0000"])
]
JobState = Annotated[
    str, msgspec.Meta(extra_json_schema={"enum": [state.label for state in State]})
]
LastOffset = Annotated[
    int, msgspec.Meta(ge=0, le=2**53, description="The offset of the last item that was received.")
]


class Job(JobSummary):
    """A job. It has a `result` if it succeeded, or an `error` if it finished without success."""

    state: JobState
    ended: bool
    ended_unix_ms: NotRequired[int]
    progress: NotRequired[Progress]
    descendants: NotRequired[DescendantCounts]
    result: NotRequired[Any]
    error: NotRequired[str]


class PublishedState(msgspec.Struct):
    """A named state that a durable function publishes. `value` is missing until it is set."""

    value: Any = UNSET


class StreamItem(msgspec.Struct):
    """An item of a stream. If `index` is 0 again for a `step`, that step is being repeated."""

    value: Any
    offset: int
    step: str
    index: int


_FINAL_EVENTS: dict[str, type] = {"end": Job, "failure": Failure}


class ValueEncoded(Refused):
    """A value is encoded, and this console does not decode it."""


@operation("GET /jobs/{id}", verbatim=True)
async def get_job(request: Request, id: Id, wait: Wait = 0) -> Job:
    """Return a job with its result.

    With `wait`, the response comes as soon as the job ends. If `ended` is false, poll again.
    """
    handle = _make_handle(request, id)
    if wait:
        with suppress(TimeoutError):
            await asyncio.wait_for(handle.wait(), wait)
    return await _read_job(handle)


@operation("GET /jobs/{id}/events", events={"progress": Progress, **_FINAL_EVENTS})
async def follow_job(request: Request, id: Id) -> Response:
    """Follow the progress of a job until it ends."""
    handle = _make_handle(request, id)
    store = console_of(request).jobs

    async def events() -> AsyncGenerator[bytes]:
        async with aclosing(follow_progress(store, handle.id)) as reports:
            async for report in reports:
                yield server_event("progress", report)

    return await _stream_until_end(handle, events())


@operation("GET /jobs/{id}/streams/{name}", events={"item": StreamItem, **_FINAL_EVENTS})
async def follow_stream(
    request: Request, id: Id, name: str, last_event_id: LastOffset = -1
) -> Response:
    """Stream the items that a durable function emits. The unnamed stream is called `default`."""
    handle = _make_handle(request, id)
    check_name("stream", name)

    async def events() -> AsyncGenerator[bytes]:
        async with aclosing(handle.stream(name, offset=last_event_id + 1)) as items:
            async for emitted in items:
                item = StreamItem(
                    json_value(emitted.value), emitted.offset, emitted.step, emitted.index
                )
                yield b"id: %d\n" % emitted.offset + server_event("item", item)

    return await _stream_until_end(handle, events())


@operation("GET /jobs/{id}/state/{name}", verbatim=True)
async def get_state(request: Request, id: Id, name: str) -> PublishedState:
    """Return what a durable function has published with `flow.set_state`."""
    with explaining_codecs():
        value = await _make_handle(request, id).get_state(name, default=UNSET)
    return PublishedState(json_value(value))


def decoding_codecs(request: Request) -> Codecs:
    """Return the codecs for reading; without --decode there are none, and encoded values raise."""
    state = request.app.state
    app_codecs = state.application.codecs if state.decodes else None
    return app_codecs or Codecs(())


@contextmanager
def explaining_codecs() -> Iterator[None]:
    """Convert Undecodable to an error that says how to let the console decode the value."""
    try:
        yield
    except Undecodable as error:
        raise ValueEncoded(
            f"{error}; the console needs --decode, and --app with this codec"
        ) from None


def json_value(value: object) -> object:
    """Make a value valid as JSON by converting keys, NaN and infinities to strings."""
    if isinstance(value, dict):
        entries = {_to_json_key(key): json_value(element) for key, element in value.items()}
        if len(entries) < len(value):
            raise Refused('the value has keys that JSON cannot tell apart, such as 1 and "1"')
        return entries
    if isinstance(value, list | tuple):
        return [json_value(element) for element in value]
    return json.dumps(value) if isinstance(value, float) and not math.isfinite(value) else value


def _to_json_key(key: object) -> str:
    plain = msgspec.to_builtins(json_value(key))
    return plain if isinstance(plain, str) else msgspec.json.encode(plain).decode()


def _make_handle(request: Request, job_id: str) -> AsyncJobHandle[object]:
    store = console_of(request).jobs
    return AsyncJobHandle(store, JobId.parse(job_id), codecs=decoding_codecs(request))


async def _read_job(handle: AsyncJobHandle[object]) -> Job:
    """Read a job for the API, with its progress, and its result or error if it has ended."""
    status = await handle.status()
    job: Job = {
        **summarize_job(status),  # type: ignore[typeddict-item]  # mypy expects the optional keys
        "state": status.state.label,
        "ended": status.state in ENDED,
    }
    progress, counts = await read_shown_progress(handle, status)
    if progress:
        job["progress"] = progress
    if counts:
        job["descendants"] = describe_counts(counts)
    if job["ended"] and (outcome := status.ending) is not None:
        job["ended_unix_ms"] = outcome.ended_unix_ms
        read_result = partial(result_of, status.id, outcome, codecs=handle.codecs)
        try:
            with explaining_codecs():
                job["result"] = json_value(await run_without_blocking(handle.codecs, read_result))
        except JobFailed as error:
            job["error"] = error.ending.cause
    return job


async def _stream_until_end(
    handle: AsyncJobHandle[object], events: AsyncGenerator[bytes]
) -> Response:
    """Stream `events`, followed by an `end` event with the job or a `failure` event."""
    # Fail for an unknown or forbidden job now, while the HTTP status can still be set.
    await handle.status()

    async def all_events() -> AsyncGenerator[bytes]:
        yield b": following\n\n"  # some proxies and clients wait for the first bytes
        try:
            with suppress(JobFailed), explaining_codecs():
                async with aclosing(events):
                    async for event in events:
                        yield event
            yield server_event("end", await _read_job(handle))
        except CoordError as error:
            yield server_event("failure", Failure.of(error))

    return event_stream(all_events())
