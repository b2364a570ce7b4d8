"""The application of the demonstration: the jobs that build an index.

Jobs write files completely or not at all, with names derived from their input, so a second attempt
replaces a file with the same content. They change the store only with conditional transactions.
"""

import asyncio
from functools import partial
from pathlib import Path

import msgspec

from coord import aio, ops
from coord.demo import keys
from coord.demo.corpus import in_batches
from coord.demo.elected_build import index_build, request_merge
from coord.demo.files import digest_of, publish_file
from coord.demo.full_text import index_size
from coord.demo.keys import Listed, MergeRequest, Partial, Published, Root
from coord.demo.partials import (
    Parsed,
    ParsedFile,
    as_shown,
    parse_file,
    read_list,
    write_list,
    write_partial,
)
from coord.demo.pipeline import index_pipeline
from coord.errors import MaybeDone
from coord.recipes.parts.interfaces import only
from coord.workers.app.app import App
from coord.workers.functions.context import Context, NoRetry
from coord.workers.pipelines.store import PipelineStore

BATCH_BYTES = 256 * 1024
BATCHES_MAX = 500  # the scan spawns them in one transaction
FILES_PER_REPORT = 32  # a report is a durable write, which costs more than parsing a small file

app = App(space=keys.ROOT)


@app.job(queue=keys.QUEUE)
def divide(context: Context, roots: list[Root], directory: str, build: str) -> int:
    """Divide the files to index into batches, spawn a parse job for each, and count them."""
    batches = in_batches(build, roots, BATCH_BYTES, BATCHES_MAX)
    for batch in batches:
        target = Path(directory) / f"{build}-{batch.number:05}.files"
        publish_file(target, partial(write_list, files=batch.files))
        listed = Listed(build, batch.number, batch.root, str(target))
        context.spawn(parse.call(listed, directory), stage="parse")
    return len(batches)


@app.job(queue=keys.QUEUE)
def parse(context: Context, batch: Listed, directory: str) -> Partial:
    """Write the words of one batch of files into the shared directory."""
    files = read_list(Path(batch.path))
    parsed = Parsed([], [])
    for place, file in enumerate(files):
        if place % FILES_PER_REPORT == 0:
            context.progress(place, len(files), as_shown(file))
        match parse_file(batch.root, file):
            case ParsedFile() as parsed_file:
                parsed.files.append(parsed_file)
            case left_out:
                parsed.left_out.append(left_out)
    target = Path(directory) / f"{batch.build}-{batch.number:05}.partial"
    publish_file(target, partial(write_partial, parsed=parsed))
    return Partial(batch.number, str(target), digest_of(target))


@app.job(queue=keys.BUILD_QUEUE)
async def request_index(scanned: list[int], directory: str, build: str) -> Published:
    """Have the elected builder merge the partials, and wait for the index."""
    (batches,) = scanned
    target = Path(directory) / f"index-{build}.db"
    async with aio.connect() as client:
        results = PipelineStore(client, app.places).results(build, "parse")
        partials = [msgspec.convert(result, Partial) async for result in results]
        # A queue is also drained if some of its jobs are dead.
        if len(partials) != batches:
            raise NoRetry(f"only {len(partials)} of {batches} batches have been parsed")
        requested = await request_merge(client, MergeRequest(build, partials))
        built = await index_build(client, Path(directory)).wait(after=requested, into=target)
    size = await asyncio.to_thread(index_size, target)
    digest = await asyncio.to_thread(digest_of, target)
    return Published(
        build=build,
        path=str(target),
        files=size.files,
        terms=size.terms,
        occurrences=size.occurrences,
        digest=digest,
        revision=built.revision,
    )


@app.job(queue=keys.BUILD_QUEUE)
async def publish(merged: list[Published]) -> bool:
    """Publish the index for all workers, unless a later build has already published one.

    Returns:
        Whether this index is the published one.
    """
    (new_index,) = merged
    value = msgspec.json.encode(new_index)
    async with aio.connect() as client:
        while True:
            before = only(await client.get(keys.PUBLISHED))
            if before is not None:
                published = msgspec.json.decode(before.value, type=Published)
                if published.build >= new_index.build:
                    return published.build == new_index.build
            revision = before.mod_revision if before is not None else 0
            unchanged = ops.modified(keys.PUBLISHED, "==", revision)
            try:
                await client.txn([unchanged], [ops.put(keys.PUBLISHED, value)])
            except MaybeDone:
                continue  # the next check shows it


@app.job(queue=keys.QUEUE)
async def rebuild(context: Context, roots: list[Root], directory: str) -> str:
    """Start a build; this is the job of the schedule. A retry starts the same build."""
    async with aio.connect() as client:
        pipelines = PipelineStore(client, app.places)
        return await pipelines.start(
            index_pipeline(roots, directory), once=context.id.replace(":", ".")
        )
