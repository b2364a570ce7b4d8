"""The recorded edits of settings: fallback after compaction, and undo."""

import asyncio
from pathlib import Path

import pytest

from coord.errors import Refused
from coord.protocol.requests import Compact
from coord.recipes.config import Config
from coord.recipes.parts.setting_history import VALUE_BYTES_MAX, Edit, SettingHistory
from coord.testing.local import LocalCluster, in_loop


async def start_program(client, **options):
    client.cluster.write(Compact((await client.put("other")).revision))
    config = Config(client, "c/", **options)
    rate = config.setting("rate", int, 0)
    async with config:
        return rate.value


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("set:10 set:15 set:x set:y", 15),
        ("put:15 set:x", 15),
        ("set:15 put:x", 15),
        ("set:15 delete: set:x set:y", 0),
        ("set:15 delete: put:x put:y", 0),
    ],
)
@in_loop
async def test_a_restarted_program_uses_the_value_of_the_running_ones(steps, expected):
    client = LocalCluster().client()
    for action, value in (step.split(":") for step in steps.split()):
        if action == "set":
            await Config(client, "c/").set("rate", value)
        elif action == "put":
            await client.put("c/rate", value)
        else:
            await client.delete("c/rate")
    assert await start_program(client) == expected


@in_loop
async def test_the_cache_wins_only_if_an_edit_was_not_recorded(tmp_path):
    client = LocalCluster().client()
    history = SettingHistory(client, b"c/rate")
    await history.write(b"10")
    for value in ("15", "x"):
        await client.put("c/rate", value)
        assert await start_program(client, cache=tmp_path / "cache") == 15
    await history.write(b"20")
    await history.write(b"x")
    assert await start_program(client, cache=tmp_path / "cache") == 20


@in_loop
async def test_concurrent_edits_are_all_recorded_and_the_last_twenty_kept():
    history = SettingHistory(LocalCluster().client(), b"c/rate")
    revisions = await asyncio.gather(*(history.write(b"%d" % value) for value in range(25)))
    assert [edit.revision for edit in await history.read()] == sorted(revisions)[5:]
    with pytest.raises(Refused, match="no value from before edit 6"):
        await history.undo(6)


@in_loop
async def test_undo_is_an_edit_and_never_guesses():
    history = SettingHistory(LocalCluster().client(), b"c/rate")
    seen = await history.write(b"")
    await history.write(b"2")
    with pytest.raises(Refused, match="has changed"):
        await history.undo(if_revision=seen)
    await history.undo()
    await history.undo(1)
    assert [edit.value for edit in await history.read()] == [b"", b"2", b"", None]
    await history.write(bytes(VALUE_BYTES_MAX + 1))
    await history.write(b"3")
    with pytest.raises(Refused, match="no value"):
        await history.undo()


@in_loop
async def test_a_stored_edit_stays_readable():
    client = LocalCluster().client()
    stored = bytes.fromhex((Path(__file__).parents[1] / "golden/setting-edit-1.txt").read_text())
    await client.put(b"config-history/c/rate\x000000000001", stored)
    assert (await SettingHistory(client, b"c/rate").read())[0] == Edit(1, b"15", 1, 7, "ann", 9)
