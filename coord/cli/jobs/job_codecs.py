"""`coord job codecs`, and the decoding for `coord job show` and `wait`."""

from collections import Counter

import attrs
import click
import msgspec
from msgspec.structs import replace

from coord.cli.jobs.job_store import with_job_store
from coord.cli.output import Format, print_json, print_table, write_out
from coord.client.ops import prefix_end
from coord.recipes.parts.paging import read_page
from coord.workers.codecs.chain import RESULT, Codecs
from coord.workers.facade.load import load_app
from coord.workers.jobs.encoded import ENCODED, START, codecs_text, is_encoded
from coord.workers.jobs.job import Job, JobOutcome, plain_result
from coord.workers.jobs.lookup import JobStatus
from coord.workers.jobs.store import JobStore

PAGE_KEYS = 5_000


@click.command(name="codecs")
@write_out(Format.TABLE)
@with_job_store
async def codecs(store: JobStore, form: Format) -> None:
    """Count where each codec and each version of a key is still needed.

    Reads all jobs, results, schedules and pipelines of the space. A key that is not listed can be
    removed, once no outbox has rows from its time.

    \b
    Example:
        coord job codecs
    """
    space, counts = store.places.space, Counter[tuple[str, str]]()
    start, limit = space, PAGE_KEYS
    while start:
        page, limit = await read_page(store.client, start, prefix_end(space), limit)
        for kv in (kv for kv in page.kvs if START.encode() in kv.value):
            parts = kv.key.removeprefix(space).decode(errors="replace").split("/")
            where = " ".join(parts[2:3] if parts[0] == "queue" else parts[:1])
            found = ENCODED.finditer(kv.value.decode("latin-1"))
            counts.update({(name, where) for each in found for name in each[1].split()})
        start = page.kvs[-1].key + b"\0" if page.more else b""
    rows = [(name, codecs_text(name), where, counts[name, where]) for name, where in sorted(counts)]
    columns = ("codec", "meaning", "where", "records")
    if form is Format.JSON:
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
    else:
        print_table(columns, rows)


def decoded_outcome(ending: JobOutcome, chain: Codecs) -> JobOutcome:
    """Return an outcome with its result, cause and log decoded; errors as for `decoded`."""
    if is_encoded(result := plain_result(ending)):
        plain = chain.decode(ending.name, RESULT, result)
        ending = replace(ending, result=msgspec.Raw(msgspec.json.encode(plain)))
    cause, log = (chain.decode_output(ending.name, text) for text in (ending.cause, ending.log))
    return replace(ending, cause=cause, log=log)


def decoded(found: JobStatus, app: str | None) -> JobStatus:
    """Return a job as the codecs of an application decode it.

    Raises:
        Undecodable, StorageUnavailable: they cannot.
    """
    # COORD_APP may name an application that cannot be loaded here; a plain job does not need it.
    is_needed = START.encode() in msgspec.json.encode([found.job, found.ending])
    chain = load_app(app).codecs if app and is_needed else None
    if chain is None:
        return found

    def opened(known: Job | JobOutcome | None) -> Job | JobOutcome | None:
        if known is None:
            return None
        history = tuple(replace(each, **texts(each.cause, each.log)) for each in known.history)
        args = known.args and chain.decode_args(known.name, known.args)
        known = replace(known, args=args, history=history)
        if isinstance(known, Job):
            return known
        return decoded_outcome(known, chain)

    def texts(cause: str, log: str) -> dict[str, str]:
        decode = chain.decode_output
        return {"cause": decode(found.name, cause), "log": decode(found.name, log)}

    return attrs.evolve(found, job=opened(found.job), ending=opened(found.ending))  # type: ignore[arg-type]
