"""Keeps commands and the console from storing readable values in an encrypted journal.

A user with the `signaller` role cannot read a job to find out whether its signals must be
encrypted. coord checks the durable functions that workers have declared instead. Until a worker has
declared them, it rejects unencrypted signal values from that user.

A program that imports an application with encryption always encrypts its signals, regardless of its
user's permissions.
"""

from collections.abc import Iterable, Iterator

from coord.errors import ErrorCode, Misuse, error_from
from coord.workers.codecs.chain import Codecs
from coord.workers.functions.catalog import Catalog, read_catalog
from coord.workers.jobs.fields.encoded import ENCRYPTED, MARK
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted


async def refuse_plaintext(
    job_space: JobSpace, job: JobId | str, value: object, codecs: Codecs | None, override: str
) -> None:
    """Raise Misuse if the application of a job would encrypt a value, and `codecs` would not.

    `job` is an id, or the name of a function. `override` names the option that allows it.
    If the user may not read enough to decide this, raise PERMISSION_DENIED.
    """
    if codecs and codecs.encrypts:
        return
    status = None
    # This stays True only if the lookup is denied, which leaves the `with` block early.
    is_job_hidden = isinstance(job, JobId)
    with if_permitted():
        status = await find(job_space, job) if isinstance(job, JobId) else None
        is_job_hidden = False
    catalog = await read_catalog(job_space.client, job_space.places)
    declarations = list(_find_declarations(catalog, status.name if status else job))
    if is_job_hidden and not declarations:  # it may be any durable function of any queue
        published = (*release.functions.values() for release in catalog.published)
        declarations = [parameters for parameters in published if parameters.version]
    # A function that requires encryption would drop even a signal that has no value.
    if any(parameters.requires_seal for parameters in declarations):
        raise Misuse(f"job {job} requires encryption; specify its application with -A")
    args = status.job.args if status and status.job else ()
    codec_names = [arg.removeprefix(MARK) for arg in args if arg.startswith(MARK)]
    codec_names += [*parameters.codecs for parameters in declarations]
    is_unknown = catalog.is_hidden or (is_job_hidden and not declarations)
    if value is not None and is_unknown and not _has_encryption(codec_names):
        raise error_from(
            ErrorCode.PERMISSION_DENIED,
            f"this user cannot tell whether job {job} is encrypted, and this value would not be: "
            f"the check needs the signaller role and a worker that has the function. You can skip "
            f"it with {override}",
        )
    if value is not None and _has_encryption(codec_names):
        raise Misuse(
            f"job {job} is encrypted, and this value would not be: specify its application "
            f"with -A, or allow that with {override}"
        )


async def find_if_allowed(job_space: JobSpace, job_id: JobId) -> JobStatus | None:
    """Return a job; None if it is unknown, or if the user may only send it signals."""
    with if_permitted():
        return await find(job_space, job_id)
    return None


def _find_declarations(catalog: Catalog, job: JobId | str) -> Iterator[Parameters]:
    """Yield a function's declarations; for a job ID, all durable ones of its queue."""
    queue = job.queue if isinstance(job, JobId) else None
    for release in catalog.published:
        for name, parameters in release.functions.items():
            options = catalog.options(name) if queue and parameters.version else None
            if name == job or (options and options.queue == queue):
                yield parameters


def _has_encryption(codecs: Iterable[str]) -> bool:
    return any(codec_name.startswith(ENCRYPTED) for codec_name in codecs)
