"""Views that start while the cluster has no quorum."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from coord.client import ops, retrying
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, Refused, Unavailable, error_from
from coord.protocol.requests import Compact, RangeReply
from coord.recipes import Config, Instance, Live, Monitor, Registry, view
from coord.recipes.registry import encode
from coord.testing.local import LocalClient, LocalCluster, in_loop

GOLDEN = Path(__file__).parents[1] / "golden"


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retrying, "RETRY_S", 0.001)


class Survivor(LocalClient):
    """A member without a quorum, which answers only serializable reads."""

    has_quorum = False
    hangs = False
    failure: CoordError | None = None

    async def get(self, key: Text, **options: Any) -> RangeReply:
        if self.failure is not None and options.get("serializable"):
            raise self.failure
        if not (self.has_quorum or options.get("serializable")):
            if self.hangs:
                await asyncio.Future()
            raise Unavailable("no leader", ErrorCode.NO_LEADER)
        return await super().get(key, **options)

    async def txn(self, *arguments: Any, **options: Any) -> Any:
        if not self.has_quorum:
            raise Unavailable("no leader", ErrorCode.NO_LEADER)
        return await super().txn(*arguments, **options)


def member_with(*values: str, key: str = "c/days") -> Survivor:
    """Return a member that has applied one write for each value."""
    cluster = LocalCluster()
    for value in values:
        cluster.write(ops.put(key, value))
    return Survivor(cluster)


async def start(client: LocalClient, cache: Path | None = None) -> tuple[int, bool]:
    """Return the value that a program starts with, and whether it knows that to be stale."""
    config = Config(client, "c/", cache=cache)
    days = config.setting("days", int, 7)
    async with config if cache else config.patient():
        return days.value, config.error is not None


@pytest.mark.parametrize("hangs", [False, True])
@in_loop
async def test_a_patient_view_starts_from_the_surviving_member(hangs, monkeypatch) -> None:
    if hangs:
        monkeypatch.setattr(view, "FIRST_READ_S", 0.2)
    member = member_with("30")
    member.hangs = hangs
    assert await start(member) == (30, True)


@in_loop
async def test_only_real_changes_are_reported_once_the_quorum_is_back() -> None:
    member, heard = member_with("30"), list[bytes]()
    await member.put("c/other", "1")
    live = Live(member, "c/", lambda events: heard.extend(event.kv.key for event in events))
    async with live.patient():
        heard.clear()
        await member.put("c/days", "31")
        member.has_quorum = True
        await live.until(lambda: live.error is None)
        assert (live.keys[b"c/days"].value, heard) == (b"31", [b"c/days"])


@in_loop
async def test_a_member_that_answers_only_later_is_used_then() -> None:
    member = member_with("30")
    member.failure = Unavailable("nobody listens")
    async with Live(member, "c/").patient() as live:
        assert not live.keys
        member.failure = None
        await live.until(lambda: bool(live.keys))
        assert live.error is not None


@in_loop
async def test_a_monitor_does_not_act_on_a_stale_copy() -> None:
    async with Monitor(member_with("30"), "c/").patient() as monitor:
        assert monitor.present == ()


@pytest.mark.parametrize(
    ("member_values", "expected"),
    [(("1",), 2), (("1", "2", "3"), 3), (("x", "x", "x", "1"), 1)],
    ids=["behind", "ahead", "restored"],
)
@in_loop
async def test_the_newer_of_the_file_and_the_member_wins(member_values, expected, tmp_path) -> None:
    cache = tmp_path / "cache"
    assert await start(member_with("1", "2").cluster.client(), cache) == (2, False)
    assert await start(member_with(*member_values), cache) == (expected, True)
    assert await start(member_with(), cache) == (expected, True)


@pytest.mark.parametrize(
    ("name", "writes", "expected"),
    [("settings-cache-1.json", 9, 365), ("settings-cache-2.json", 1, 365),
     ("settings-cache-2.json", 9, 30)],
)  # fmt: skip
@in_loop
async def test_stored_files_open_and_one_without_a_revision_wins(name, writes, expected, tmp_path):
    (cache := tmp_path / "cache").write_bytes((GOLDEN / name).read_bytes())
    assert await start(member_with(*["30"] * writes), cache) == (expected, True)


@in_loop
async def test_a_quorum_overrides_a_file_with_a_higher_revision(tmp_path) -> None:
    cache = tmp_path / "cache"
    await start(member_with("1", "2", "3").cluster.client(), cache)
    assert await start(member_with("1").cluster.client(), cache) == (1, False)
    assert await start(member_with(), cache) == (1, True)


@in_loop
async def test_a_cached_view_without_a_file_needs_a_member(tmp_path) -> None:
    member = member_with("30")
    assert await start(member, tmp_path / "first") == (30, True)
    member.failure = Unavailable("nobody listens")
    with pytest.raises(Unavailable):
        await start(member, tmp_path / "second")
    assert not (tmp_path / "second").exists()


@in_loop
async def test_a_denied_permission_is_raised_although_there_is_a_file(tmp_path) -> None:
    member = member_with("30")
    await start(member.cluster.client(), tmp_path / "cache")
    member.failure = error_from(ErrorCode.PERMISSION_DENIED)
    with pytest.raises(Refused):
        await start(member, tmp_path / "cache")


@pytest.mark.parametrize("is_compacted", [False, True])
@in_loop
async def test_the_last_valid_value_is_found_without_a_quorum(is_compacted) -> None:
    member = member_with()
    editor = Config(member.cluster.client(), "c/")
    await editor.set("days", 30)
    revision = await editor.set("days", "3O")
    if is_compacted:
        member.cluster.write(Compact(revision))
    assert await start(member) == (30, True)


@in_loop
async def test_a_caller_finds_instances_in_a_member_and_then_in_its_file(tmp_path) -> None:
    instance = Instance("10.0.0.7:80")
    member = member_with(encode(instance).decode(), key="services/search/10.0.0.7:80")
    for failure in (None, Unavailable("nobody listens")):
        member.failure = failure
        async with Registry(member).follow("search", cache=tmp_path / "cache") as instances:
            assert (instances.living, instances.error is None) == ((instance,), False)
