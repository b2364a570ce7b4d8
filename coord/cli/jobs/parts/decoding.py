"""Decodes the values of a job with the codecs of an application."""

import attrs
import msgspec
from msgspec.structs import replace

from coord.cli.jobs.parts.application import import_app
from coord.workers.codecs.chain import RESULT, Codecs
from coord.workers.jobs.fields.encoded import START, is_encoded
from coord.workers.jobs.job import Job, JobOutcome, plain_result
from coord.workers.jobs.queries.status import JobStatus


def decoded_outcome(outcome: JobOutcome, chain: Codecs) -> JobOutcome:
    """Decode the result, cause and log of an outcome; errors as for `decode_with_codecs`."""
    if is_encoded(result := plain_result(outcome)):
        plain = chain.decode(outcome.name, RESULT, result)
        outcome = replace(outcome, result=msgspec.Raw(msgspec.json.encode(plain)))
    return chain.with_decoded_output(outcome)


def codecs_for(status: JobStatus, app: str | None) -> Codecs | None:
    """Return the codecs of an application, if a job has encoded values."""
    # COORD_APP may name an application that cannot be loaded here; a plain job does not need it.
    is_needed = START.encode() in msgspec.json.encode([status.job, status.ending])
    return import_app(app).codecs if app and is_needed else None


def decode_with_codecs(status: JobStatus, app: str | None) -> JobStatus:
    """Return a job as the codecs of an application decode it.

    Raises:
        Undecodable, StorageUnavailable: they cannot.
    """
    chain = codecs_for(status, app)
    if chain is None:
        return status

    def opened(known: Job | JobOutcome | None) -> Job | JobOutcome | None:
        if known is None:
            return None
        history = tuple(
            replace(attempt, **texts(attempt.cause, attempt.log)) for attempt in known.history
        )
        args = known.args and chain.decode_args(known.name, known.args)
        known = replace(known, args=args, history=history)
        if isinstance(known, Job):
            known = replace(known, position=chain.decode_checkpoint(known.name, known.position))
            return known
        return decoded_outcome(known, chain)

    def texts(cause: str, log: str) -> dict[str, str]:
        decode = chain.decode_output
        return {"cause": decode(status.name, cause), "log": decode(status.name, log)}

    return attrs.evolve(status, job=opened(status.job), ending=opened(status.ending))  # type: ignore[arg-type]
