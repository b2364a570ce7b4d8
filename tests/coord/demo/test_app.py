"""The jobs of the build, called as functions, and what a worker does about their outcome."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from coord.demo import keys
from coord.demo.app import app, divide, parse
from coord.demo.count import DirectCount, count_directly
from coord.demo.elected_build import merge_partials, request_merge, take_part_in_build
from coord.demo.files import digest_of
from coord.demo.full_text import index_size, term_counts
from coord.demo.keys import Listed, MergeRequest, Partial, Published, Root
from coord.demo.member import report_copy
from coord.demo.pipeline import index_pipeline
from coord.demo.search import search
from coord.demo.view import view_of
from coord.recipes.build import Built
from coord.recipes.mirror import Mirror
from coord.testing.local import LocalCluster, in_loop
from coord.workers.pipelines.checks import check
from coord.workers.worker.telemetry import WorkerCounters


@pytest.fixture
def roots(tmp_path: Path) -> list[Root]:
    """Two folders that share a file's name."""
    for folder in ("one", "two"):
        (tmp_path / folder).mkdir()
        for name in ("a", "b", "c"):
            (tmp_path / folder / f"{name}.txt").write_text(f"{name} shared {folder}_{name}")
    return [Root(str(tmp_path / "one"), "*"), Root(str(tmp_path / "two"), "*", "two")]


def parsed(roots: list[Root], directory: Path) -> list[Partial]:
    """Do what the scan and the parse jobs do, here."""
    context = Mock()
    batches = divide(context, roots, str(directory), "b1")
    assert batches == context.spawn.call_count
    lists = sorted(directory.glob("b1-*.files"))
    listed = [Listed("b1", number, roots[number], str(path)) for number, path in enumerate(lists)]
    return [parse(Mock(), batch, str(directory)) for batch in listed]


def test_the_index_of_two_roots_is_what_a_direct_count_says(
    roots: list[Root], tmp_path: Path
) -> None:
    (tmp_path / "one" / "long.txt").write_text(f"{'x' * 40_000} Größe größe {'x' * 50_000}")
    (tmp_path / "two" / "long.txt").write_text("y" * 40_000)
    index = tmp_path / "index.db"
    merge_partials(parsed(roots, tmp_path)[::-1], index, Mock())
    count = DirectCount()
    for root in roots:
        count.add(root)
    assert index_size(index) == count.size() == count_directly(roots)
    assert term_counts(index) == count.terms()
    assert (count.terms()[b"shared"], count.terms()[b"grosse"]) == ((6, 6), (1, 2))
    hits = search(index, "shared a", limit=9)
    assert {hit.path for hit in hits} == {"a.txt", "two/a.txt"}


def test_a_partial_that_is_not_what_its_job_recorded_is_refused(
    roots: list[Root], tmp_path: Path
) -> None:
    partials = parsed(roots, tmp_path)
    Path(partials[0].path).write_bytes(b"damaged")
    with pytest.raises(ValueError, match="does not match what its job recorded"):
        merge_partials(partials, tmp_path / "index.db", Mock())


def test_the_pipeline_can_run_and_every_job_it_names_is_declared(roots: list[Root]) -> None:
    pipeline = index_pipeline(roots, "/tmp")
    check(pipeline)
    assert {call.name for stage in pipeline.stages for call in stage.calls} <= set(app.names)


@in_loop
async def test_the_next_builder_merges_if_the_elected_one_is_lost_and_all_get_the_index(
    roots: list[Root], tmp_path: Path
) -> None:
    client = LocalCluster().client()
    async with AsyncExitStack() as stack:
        mirror = await stack.enter_async_context(Mirror(client, keys.ROOT))
        names = ("w1", "w2", "w3")
        sessions = {name: await stack.enter_async_context(client.session(ttl=60)) for name in names}
        workers = {
            name: asyncio.create_task(take_part_in_build(client, session, name, tmp_path, 0))
            for name, session in sessions.items()
        }
        while not (elected := view_of(mirror.keys).builder):
            await mirror.change()
        workers.pop(elected).cancel()
        while view_of(mirror.keys).builder in ("", elected):
            await mirror.change()
        request = MergeRequest("b1", parsed(roots, tmp_path))
        revision = await request_merge(client, request)
        copies = await asyncio.gather(*workers.values())
        assert await request_merge(client, request) == revision
    assert [built.version for built in copies] == [1, 1]
    assert [index_size(Path(str(built.path))) for built in copies] == [count_directly(roots)] * 2


@in_loop
async def test_a_worker_says_whether_its_copy_is_what_was_published(tmp_path: Path) -> None:
    client, copy = LocalCluster().client(), tmp_path / "w9.db"
    copy.write_bytes(b"an index")

    async def told(revision: int, published: Published) -> keys.Received:
        await asyncio.gather(
            report_copy(client, "w9", Built(b"", revision, path=copy), WorkerCounters(done=4)),
            client.put(keys.PUBLISHED, msgspec.json.encode(published)),
        )
        async with Mirror(client, keys.ROOT) as mirror:
            return view_of(mirror.keys).received["w9"]

    first = await told(5, Published("b1", "", 0, 0, 0, digest_of(copy), 5))
    assert (first.build, first.verified, first.done) == ("b1", True, 4)
    second = await told(6, Published("b2", "", 0, 0, 0, "0" * 64, 6))
    assert (second.build, second.verified) == ("b2", False)
