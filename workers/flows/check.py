"""Replays unfinished jobs against the code at hand. No step runs, and nothing is written."""

import asyncio
import contextvars
import functools
import threading
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

from attrs import evolve, frozen

from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.app.context import Declaration, Snooze
from coord.workers.app.runnable import Runnable
from coord.workers.errors import BadArguments
from coord.workers.flows import messages
from coord.workers.flows.records import SUSPENDED, Record, decode_record
from coord.workers.flows.replay.run import Checked
from coord.workers.flows.steps import message_of
from coord.workers.flows.store import FlowStore
from coord.workers.jobs.durable import RECORDS, FlowKeys, decode_act
from coord.workers.jobs.functions import Parameters
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lookup import JobStatus, find_all
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State

JOBS_AT_ONCE = 100
JOURNALS_AT_ONCE = 10  # in memory
Release = Callable[[str], tuple[Runnable, Parameters] | None]


@frozen
class Forecast:
    """What a release would do with a job when it is next replayed.

    Attributes:
        outcome: "continues"; "suspended"; "fails" if the replay raises; "stranded" if no worker of
            the release would take the job; or "depends" on the result of an added call.
        cause: why it does not continue, in words that jobs with the same cause share.
        note: the details for this job, and what helps.
    """

    outcome: str
    cause: str = ""
    note: str = ""


class DryRun:
    """Stands in for the worker of one job: it serves the journal, and drops all writes."""

    attempt, deadline_unix_ms = 1, 0
    is_dry, is_over, is_stopping = True, False, False

    def __init__(
        self, job_id: JobId, job: Job, stored: Mapping[str, bytes], cancel: str | None
    ) -> None:
        self.id, self.queue, self.job = str(job_id), job_id.queue, job
        self.name, self.tags, self.link = job.name, job.tags, self
        self.cancelled = self.stopping = threading.Event()
        self.log_fields: dict[str, object] = {}
        self.position = ""
        self.on_flow_message: Callable[[bytes], None] | None = None
        self.guessed = ""
        """The added call that has returned None in place of its result."""
        self.waits: list[tuple[str, Any, str]] = []
        """The name, the type and the line of each signal that it has come to wait for."""
        self.declared: Declaration | None = None
        self._stored, self._cancel = stored, cancel
        self._suspension: Record | None = None

    def send(self, body: bytes) -> None:
        """Answer a request."""
        question = messages.decode_question(body)
        request = question.request
        for change in request.changes if isinstance(request, messages.Write) else ():
            if change.name == RECORDS + SUSPENDED:
                self._suspension = decode_record(change.value)
        found = tuple(self._stored.items()) if isinstance(request, messages.Load) else ()
        answer = messages.encode(messages.Answer(question.number, found, cancel=self._cancel))
        if self.on_flow_message is not None:
            if (loop := asyncio._get_running_loop()) is None:
                self.on_flow_message(answer)
            else:
                loop.call_soon(self.on_flow_message, answer)

    def _ignore(self, *_: object) -> None:
        """Do nothing."""

    report_start = forget_output = progress = checkpoint = enqueue_when_done = _ignore

    def forecast(self, error: BaseException | None) -> Forecast:
        """Return what follows from the way in which the replay has ended."""
        if record := self._suspension:
            found = Forecast("suspended", record.cause, record.note)
        elif error is None or isinstance(error, Checked | Snooze):
            found = Forecast("continues")
        else:
            found = Forecast("fails", f"it raises {type(error).__name__}", message_of(error))
        if not self.guessed:
            return found
        then = f"with None, {found.cause}" if found.cause else "with None, it continues"
        return Forecast("depends", f"the added {self.guessed} decides; {then}", found.note)


async def check_jobs(
    site: Site, find: Callable[[str], Runnable | None], is_wanted: Callable[[JobStatus], bool]
) -> AsyncIterator[tuple[JobStatus, Forecast]]:
    """Yield the forecast for each durable job that has started, and is neither finished nor dead.

    Args:
        site: the jobs.
        find: returns the function of the release with a name.
        is_wanted: tells which jobs to replay.
    """

    @functools.cache
    def release(name: str) -> tuple[Runnable, Parameters] | None:
        function = find(name)
        return (evolve(function, hooks=()), function.parameters) if function else None

    async for jobs in _started_jobs(site):
        jobs = list(filter(is_wanted, jobs))
        for first in range(0, len(jobs), JOURNALS_AT_ONCE):
            some = jobs[first : first + JOURNALS_AT_ONCE]
            runs = await _load(site, some)
            # A `def` may block, and an `async def` changes the event loop that it runs on.
            forecasts = await asyncio.to_thread(_replay_all, runs, release)
            for each in zip(some, forecasts, strict=True):
                yield each


async def _started_jobs(site: Site) -> AsyncIterator[list[JobStatus]]:
    async def found(ids: list[JobId]) -> list[JobStatus]:
        jobs = await find_all(site, ids)
        return [e for e in jobs if e and e.job and e.job.is_durable and e.state is not State.DEAD]

    ids: list[JobId] = []
    async for job_id in FlowStore(site.client, site.places, site.timer).ids(2**63):
        if ids and (len(ids) == JOBS_AT_ONCE or job_id.queue != ids[0].queue):
            yield await found(ids)
            ids = []
        ids.append(job_id)
    yield await found(ids)


async def _load(site: Site, jobs: list[JobStatus]) -> list[DryRun]:
    keys = [FlowKeys(site.places, each.id) for each in jobs]
    cancels = await read_keys(site.client, [each.undo for each in keys])
    journals = await asyncio.gather(*(read_all(site.client, k.prefix, prefix=True) for k in keys))
    runs = []
    for found, key, cancel, (kvs, _) in zip(jobs, keys, cancels, journals, strict=True):
        assert found.job is not None
        stored = {name[len(key.prefix) :].decode(): kv.value for name, kv in kvs.items()}
        act = decode_act(cancel.value) if cancel else None
        runs.append(DryRun(found.id, found.job, stored, act.what if act else None))
    return runs


def _replay_all(runs: list[DryRun], release: Release) -> list[Forecast]:
    return [contextvars.Context().run(_replay, each, release(each.name)) for each in runs]


def _replay(run: DryRun, declared: tuple[Runnable, Parameters] | None) -> Forecast:
    if declared is None:
        return Forecast("stranded", "the application has no function of this name")
    function, parameters = declared
    if fault := parameters.fault(run.job.args):
        return Forecast("stranded", fault)
    try:
        called: Any = function.call(run, run.job.args)  # type: ignore[arg-type]
        if function.is_async:
            asyncio.run(called)
    except (KeyboardInterrupt, MemoryError):
        raise
    except BadArguments as error:
        return Forecast("stranded", "its arguments no longer fit", message_of(error))
    except BaseException as error:  # noqa: BLE001 - the outcome of the replay
        return run.forecast(error)
    return run.forecast(None)
