"""A new release continues old jobs; what cannot continue is named, and can be mended."""

from typing import Any

import msgspec
import pytest

from coord.workers import JournalNotEditable, Kit, State
from coord.workers.formatting.flow_text import journal_lines
from tests.workers.flows.both import Shop, do


class Release:
    """A durable function that is replaced while its job sleeps."""

    def __init__(self, shop: Shop, kit: Kit) -> None:
        self.shop, self.kit = shop, kit

    def deploy(self, body: Any, **options: Any) -> Any:
        self.shop.app._jobs.pop("order", None)
        return self.shop.durable(body, "order", **options)

    def across(self, old: Any, new: Any, **options: Any) -> Any:
        handle = self.deploy(old).enqueue()
        self.kit.run()
        self.deploy(new, **options)
        self.kit.advance(seconds=1)
        return handle

    def shown(self, handle: Any) -> str:
        return "\n".join(journal_lines(self.shop.app.flows.view(handle.id)))

    def calling(self, *steps: str) -> Any:
        """Return a body with steps written as "key:argument"."""

        async def body(flow: Any) -> Any:
            results = []
            for key, _, argument in (step.partition(":") for step in steps):
                options = flow.options(key=key.rstrip("!"), strict=key.endswith("!"))
                results.append(await do(options.step(self.shop.note, argument or key)))
            await do(flow.sleep(seconds=1))
            return results

        return body


@pytest.fixture
def release(shop: Shop) -> Any:
    with Kit(shop.app, check_flows=False) as kit:
        yield Release(shop, kit)


def test_a_step_that_is_not_strict_keeps_its_record_and_says_so(release: Release) -> None:
    handle = release.across(release.calling("a", "b"), release.calling("a:first", "b"))
    assert handle.result() == release.shop.effects == ["a", "b"]
    assert "other arguments" in release.shown(handle)


def test_a_strict_step_stops_the_job_and_names_the_command(release: Release) -> None:
    handle = release.across(release.calling("a", "b"), release.calling("a", "b!:other"))
    assert handle.wait().cause.endswith(f"coord job redo {handle.id} --from 'b#1'")
    assert release.shop.app.flows.redo(handle.id, "b#1", by="ann") == 2
    release.kit.advance(seconds=1)
    assert (handle.result(), release.shop.effects) == (["a", "other"], ["a", "b", "other"])
    assert ("redo from b#1", "ann") in [(line.name, line.by) for line in handle.wait().journal]


@pytest.mark.parametrize("mended_by", ["the old release", "an answer"])
def test_a_result_of_another_type_waits(release: Release, mended_by: str) -> None:
    def count(_: str) -> int:
        raise AssertionError

    async def new(flow: Any) -> Any:
        found = await do(flow.step(count, "count"))
        await do(flow.sleep(seconds=1))
        return found

    handle = release.across(release.calling("count"), new)
    assert handle.status().state is State.LATER
    assert "this release cannot read its value" in release.shown(handle)
    assert "See count#1" in release.shown(handle)
    if mended_by == "an answer":
        assert release.shop.app.flows.answer(handle.id, "count", 5) == "count#1"
        assert handle.result() == 5
    else:
        release.deploy(release.calling("count"))
        release.kit.advance(minutes=1)
        assert handle.result() == ["count"]


def test_a_job_keeps_its_first_version_and_is_left_to_its_highest(release: Release) -> None:
    async def tell(flow: Any) -> Any:
        await do(flow.sleep(seconds=1))
        await do(flow.sleep(seconds=1))
        return flow.version

    old = release.across(tell, tell, version=2)
    release.deploy(tell)
    release.kit.advance(seconds=1)
    assert old.status().state is State.PARKED
    new = release.deploy(tell, version=2).enqueue()
    release.kit.advance(seconds=2)
    assert (old.result(), new.result()) == (1, 2)


def test_a_plain_function_of_the_same_name_leaves_a_started_job_alone(release: Release) -> None:
    app, handle = release.shop.app, release.deploy(release.calling("a")).enqueue()
    release.kit.run()
    # An older program drops the fields that it does not know.
    kv = handle.status().kv
    known = {k: v for k, v in msgspec.json.decode(kv.value).items() if k != "started_unix_ms"}
    release.kit.client.put(kv.key, msgspec.json.encode(known))
    del app._jobs["order"]
    app.job(name="order")(lambda **_: release.shop.note("damage"))
    release.kit.advance(seconds=1)
    assert handle.status().state is State.PARKED
    release.deploy(release.calling("a"))
    assert handle.result() == release.shop.effects == ["a"]


def test_impossible_journal_repairs_are_rejected(release: Release) -> None:
    flows, handle = release.shop.app.flows, release.deploy(release.calling("a")).enqueue()
    release.kit.run()
    with pytest.raises(
        JournalNotEditable, match="has no record 'b'; its records are: a#1, @sleep#1"
    ):
        flows.redo(handle.id, "b")
    flows.answer(handle.id, "sleep", None)
    assert handle.result() == ["a"]
    with pytest.raises(JournalNotEditable, match="is done; use `coord job redo`"):
        flows.answer(handle.id, "a", 1)
