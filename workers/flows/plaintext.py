"""Keeps commands and the console from storing readable values in an encrypted journal."""

from coord.errors import CoordError, ErrorCode
from coord.workers.app.catalog import read_catalog
from coord.workers.codecs.chain import Codecs
from coord.workers.flows.errors import misuse
from coord.workers.jobs.encoded import ENCRYPTED, MARK
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import JobStatus, find
from coord.workers.jobs.site import Site


async def refuse_plaintext(
    site: Site, job_id: JobId, value: object, codecs: Codecs | None, override: str
) -> None:
    """Raise Misuse if the application of a job would encrypt a value, and `codecs` would not.

    `override` names the option that allows it. A user who may not read the job is not checked.
    """
    if value is None or (codecs and any(each.startswith(ENCRYPTED) for each in codecs.names)):
        return
    if any(each.startswith(ENCRYPTED) for each in await _codecs_of(site, job_id)):
        raise misuse(
            f"job {job_id} is encrypted, and this value would not be: name its application "
            f"with -A, or allow that with {override}"
        )


async def find_if_allowed(site: Site, job_id: JobId) -> JobStatus | None:
    """Return a job; None if it is unknown, or if the user may only send it signals."""
    try:
        return await find(site, job_id)
    except CoordError as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        return None


async def _codecs_of(site: Site, job_id: JobId) -> list[str]:
    """Return the codecs of the arguments of a job, and those that its workers publish."""
    found = await find_if_allowed(site, job_id)
    if found is None or found.job is None:
        return []
    names = [each.removeprefix(MARK) for each in found.job.args if each.startswith(MARK)]
    for release in (await read_catalog(site.client, site.places)).published:
        if parameters := release.functions.get(found.name):
            names += parameters.codecs
    return names
