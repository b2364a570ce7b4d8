"""Decides how an interval runs again whose last run has failed.

It gets the parameters of that run, and repeats no step that a durable function has recorded in it:
the failed pipeline is then continued by the plan of a retry. Where that is not possible, or it is
no longer known what was recorded, the request is refused, unless it asks for a repetition.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from msgspec.structs import replace

from coord.errors import Refused
from coord.workers.app.catalog import read_catalog
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.params import readable_params
from coord.workers.errors import NothingToRetry, UnknownPipeline
from coord.workers.jobs.features import Feature
from coord.workers.jobs.intervals import Cause, Interval
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import find
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.pipelines.journals import awaiting_retry, has_journals
from coord.workers.pipelines.retries import PreparedRetry, prepare_retry
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.run import RunState
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.intervals import FAILED, IntervalRecord
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.times import iso

_NAMED_MAX = 10  # further due times in a refusal


class Repairs:
    """Makes the records for the intervals of one request."""

    def __init__(
        self,
        site: Site,
        schedule: Schedule,
        codecs: Codecs | None,
        params: Mapping[str, object],
        *,
        again: bool,
    ) -> None:
        """Prepare; `params` are those of the request, and `again` allows it to repeat steps."""
        self._site = site
        self._schedule = schedule
        self._codecs = codecs
        self._params = dict(params)
        self._again = again
        self._may_be_durable: bool | None = None

    async def next_run(self, last: IntervalRecord, cause: Cause) -> Interval:
        """Return the record for another run of an interval, without the request's parameters.

        Raises:
            Refused: the result could be wrong; the message names the due time and the way out.
        """
        record = Interval(last.due_unix_ms, cause, 0, last.start_unix_ms)
        if last.state not in FAILED:
            return record
        record = replace(record, params=_failed_params(self._schedule, last, self._params) or None)
        if self._again or not await self._has_steps(last):
            return record
        if isinstance(last.id, JobId):
            raise _repeats(last, f"Continue the failed job with `coord job retry {last.id}`")
        await self._site.features.require(Feature.REPAIRS, "continuing a failed run")
        retry = f"`coord pipeline retry {last.id}`"
        try:
            info = (await continuing(self._site, self._schedule, str(last.id))).run.info
        except Refused as error:
            way_out = f"Continue it with {retry} and the options for that command ({error})"
            raise _repeats(last, way_out) from None
        params = self._schedule.params | (record.params or {}) | self._params
        had = info.params if info else {}
        if readable_params(self._codecs, params) != readable_params(self._codecs, had):
            way_out = (
                f"The failed run had other parameters, and keeps them. Continue it with {retry}"
            )
            raise _repeats(last, way_out)
        return replace(record, continues=str(last.id))

    async def next_runs(self, lasts: Iterable[IntervalRecord], cause: Cause) -> list[Interval]:
        """Return the records for several intervals.

        Raises:
            Refused: as `next_run` does for the first one; the message also names the others.
        """
        records: list[Interval] = []
        refused: list[tuple[IntervalRecord, Refused]] = []
        for last in lasts:
            try:
                records.append(await self.next_run(last, cause))
            except Refused as error:
                refused.append((last, error))
                if len(refused) > _NAMED_MAX:
                    break
        if not refused:
            return records
        (_, first), *others = refused
        if not others:
            raise first
        named = ", ".join(f"{iso(it.due_unix_ms, it.zone)} ({it.id})" for it, _ in others)
        more = ", and perhaps later ones" if len(others) == _NAMED_MAX else ""
        raise Refused(f"{first}. Nothing was started. Also refused: {named}{more}", first.code)

    async def _has_steps(self, last: IntervalRecord) -> bool:
        """Tell whether durable functions have recorded steps in a run; refuse if in doubt."""
        site = self._site
        with suppress(UnknownPipeline), if_permitted():
            if not isinstance(last.id, JobId):
                store, pipeline = PipelineStore(site.client, site.places, site.timer), str(last.id)
                stages = (await store.status(pipeline)).stages
                return any([await has_journals(site, pipeline, name) for name in stages])
            if await find(site, last.id) is not None:
                return bool(await awaiting_retry(site.client, site.places, [last.id]))
        if self._may_be_durable is None:
            self._may_be_durable = await _may_be_durable(site, self._schedule)
        if self._may_be_durable:
            raise Refused(
                f"the failed run of {iso(last.due_unix_ms, last.zone)}, {last.id}, was deleted or "
                "cannot be read, so a new one might repeat steps that its durable functions have "
                "recorded; if that is safe, ask for it with --again (again=True)"
            )
        return False


async def continuing(site: Site, schedule: Schedule, pipeline: str) -> PreparedRetry:
    """Return the retry of a failed run, with the definition that its schedule has now.

    Raises:
        Refused: as for `PipelineStore.retry`; also if it has succeeded meanwhile.
    """
    if schedule.pipeline is None:
        raise Refused("the schedule no longer starts a pipeline")
    retry = await prepare_retry(site, pipeline, RetryRequest(), schedule.pipeline)
    if retry.run.state is RunState.DONE:
        raise NothingToRetry
    return retry


async def _may_be_durable(site: Site, schedule: Schedule) -> bool:
    catalog = await read_catalog(site.client, site.places)
    return catalog.is_hidden or any(
        known.version
        for release in catalog.published
        for _, job in schedule.kinds_of_jobs
        if (known := release.functions.get(job.name))
    )


def _failed_params(
    schedule: Schedule, last: IntervalRecord, given: Mapping[str, object]
) -> dict[str, object]:
    """Return the parameters with which an interval has failed, as far as they still exist."""
    if last.params is None and not given:
        raise Refused(
            f"the run of {iso(last.due_unix_ms, last.zone)} was requested under an older "
            f"version, which kept no parameters: give those it had, of {', '.join(schedule.params)}"
        )
    return {name: value for name, value in (last.params or {}).items() if name in schedule.params}


def _repeats(last: IntervalRecord, way_out: str) -> Refused:
    return Refused(
        f"a new run for {iso(last.due_unix_ms, last.zone)} would repeat steps that durable "
        f"functions have recorded. {way_out}. To repeat the whole run instead, give this "
        "request --again (again=True)"
    )
