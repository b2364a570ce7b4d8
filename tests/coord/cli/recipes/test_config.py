"""`coord config`: settings for people."""

import asyncio
import dataclasses
import json
from typing import Any

import msgspec
import pytest

from coord import ops
from coord.recipes import Config
from coord.recipes.parts import setting_rejections
from coord.testing.local import settle


def test_settings_can_be_read_by_name_or_all_together(coord_command: Any) -> None:
    assert coord_command("config", "set", "search", "rate", "250").stdout == "OK\n"
    coord_command("config", "set", "search", "host", "10.0.0.7")
    coord_command("config", "set", "searching", "rate", "1")
    assert coord_command("config", "get", "search", "rate").stdout == "250\n"
    assert coord_command("config", "get", "search").stdout == "host=10.0.0.7\nrate=250\n"
    as_json = json.loads(coord_command("config", "get", "search", "-w", "json").stdout)
    assert as_json == {"host": "10.0.0.7", "rate": 250}
    assert "10.0.0.7" in coord_command("config", "get", "search", "-w", "table").stdout


def test_missing_setting_makes_the_command_fail(coord_command: Any) -> None:
    result = coord_command("config", "get", "search", "rate")
    assert (result.exit_code, result.stdout) == (1, "")
    assert result.stderr == "coord: search has no setting rate\n"


def test_another_prefix_is_another_set_of_settings(coord_command: Any) -> None:
    coord_command("config", "set", "search", "rate", "250", "--prefix", "other/")
    assert coord_command("config", "get", "search").stdout == ""
    assert coord_command("config", "get", "search", "--prefix", "other/").stdout == "rate=250\n"


def test_follow_prints_current_settings_and_changes_until_terminated(
    coord_command: Any,
) -> None:
    cluster = coord_command.cluster
    cluster.write(ops.put("config/search/rate", "1"))
    coord_command.steps += [
        lambda: cluster.write(ops.put("config/search/rate", "2")),
        lambda: cluster.write(ops.delete("config/search/rate")),
    ]
    result = coord_command("config", "follow", "search")
    assert result.stdout == "rate=1\nrate=2\n-rate\n"
    assert result.exit_code == 143


def test_followed_as_json_each_change_is_one_document(coord_command: Any) -> None:
    cluster = coord_command.cluster
    coord_command.steps += [
        lambda: cluster.write(ops.put("config/search/rate", "[1]")),
        lambda: cluster.write(ops.put("config/search/rate", b"\xff")),
        lambda: cluster.write(ops.delete("config/search/rate")),
    ]
    lines = coord_command("config", "follow", "search", "-w", "json").stdout.splitlines()
    assert [json.loads(line)["value"] for line in lines] == [[1], "\\xff", None]
    assert [json.loads(line)["gone"] for line in lines] == [False, False, True]


@pytest.mark.parametrize("args", [["get"], ["set", "a"], ["set", "a", "b"], ["follow"], ["drop"]])
def test_a_command_line_that_cannot_work_is_misuse(coord_command: Any, args: list[str]) -> None:
    assert coord_command("config", *args).exit_code == 2


@pytest.mark.parametrize(
    "args",
    [
        ["get", ""], ["get", "a/b"], ["get", "a", ""], ["set", "", "n", "1"],
        ["set", "a", "", "1"], ["set", "a/b", "n", "1"], ["follow", ""], ["follow", "a/b"],
    ],
)  # fmt: skip
def test_empty_names_are_rejected(coord_command: Any, args: list[str]) -> None:
    result = coord_command("config", *args)
    assert result.exit_code == 2
    assert "must not be empty" in result.stderr
    assert not coord_command.cluster.applied


def test_edits_are_listed_and_undone(coord_command: Any) -> None:
    assert coord_command("config", "undo", "shop", "discount").exit_code == 1
    for value in ("15", "20%"):
        coord_command("config", "set", "shop", "discount", value)
    assert coord_command("config", "undo", "shop", "discount").stdout == "discount is now 15\n"
    edits = json.loads(coord_command("config", "history", "shop", "discount", "-w", "json").stdout)
    assert [edit["value"] for edit in edits] == [15, "20%", 15]
    assert all(edit["by"] for edit in edits)
    assert "20%" in coord_command("config", "history", "shop", "discount").stdout


def test_edits_are_in_the_activity_log_without_their_values(coord_command):
    coord_command("config", "set", "search", "password", "hunter2")
    coord_command("config", "undo", "search", "password")
    output = coord_command("activity", "search/password", "-w", "json").stdout
    assert [record["action"] for record in json.loads(output)] == ["undo", "set"]
    assert "hunter2" not in output


class Ranking(msgspec.Struct):
    title: float = 2.0


@dataclasses.dataclass
class Window:
    hours: int = 1

    def __post_init__(self) -> None:
        if self.hours > 24:
            raise ValueError("longer than a day")


def declare(coord_command: Any) -> None:
    """Leave the declaration of a program that is still running."""

    async def run() -> list[Any]:
        client = coord_command.cluster.client()
        config = Config(client, "config/search/")
        config.setting("open", bool, True)
        config.setting("token", str, "hunter2")
        config.setting("ranking", Ranking, Ranking())
        config.setting("window", Window, Window())
        async with config:
            await settle()
            return (await client.get("coord.recipes/", prefix=True)).kvs

    for kv in asyncio.run(run()):
        coord_command.cluster.write(ops.put(kv.key, kv.value))


@pytest.mark.parametrize(
    ("name", "value", "reason", "mark"),
    [
        ("open", "flase", "Expected `bool`", "open: rejected"),
        ("ranking", '{"titel": 3}', "unknown field `titel`", "ranking: partly ignored"),
    ],
)
def test_a_mistaken_value_is_refused_unless_forced(coord_command, name, value, reason, mark):
    declare(coord_command)
    refused = coord_command("config", "set", "search", name, value)
    assert (refused.exit_code, refused.stdout) == (1, "")
    assert all(text in refused.stderr for text in ("was not changed", reason, "--force"))
    assert coord_command("config", "get", "search").stdout == ""
    forced = coord_command("config", "set", "search", name, value, "--force")
    assert (forced.stdout, reason in forced.stderr) == ("OK\n", True)
    listed = coord_command("config", "get", "search")
    assert (listed.stdout, mark in listed.stderr) == (f"{name}={value}\n", True)


def test_a_misspelt_name_is_written_with_a_warning(coord_command: Any) -> None:
    declare(coord_command)
    result = coord_command("config", "set", "search", "opne", "no")
    assert (result.exit_code, result.stdout) == (0, "OK\n")
    assert "no program declares the setting opne; did you mean open?" in result.stderr


def test_an_undo_restores_a_rejected_value_with_a_warning(coord_command: Any) -> None:
    coord_command("config", "set", "search", "open", "flase")
    declare(coord_command)
    assert coord_command("config", "set", "search", "open", "no").stderr == ""
    result = coord_command("config", "undo", "search", "open")
    assert (result.exit_code, result.stdout) == (0, "open is now flase\n")
    assert "open: rejected" in result.stderr


@pytest.mark.parametrize(("earlier", "exit_code"), [(0, 1), (1, 0)])
def test_a_validator_of_a_running_program_is_awaited(
    coord_command, monkeypatch, earlier, exit_code
):
    monkeypatch.setattr("coord.workers.actions.recipes.REJECTION_WAIT_S", 5 if exit_code else 0.05)
    declare(coord_command)
    cluster = coord_command.cluster

    def reject() -> None:
        (kv,) = cluster.store.read(ops.get("config/search/window")).kvs
        report = setting_rejections.PREFIX + kv.key + b"\0a"
        cluster.write(ops.put(report, str(kv.mod_revision - earlier)))

    coord_command.is_ended = False
    coord_command.steps.append(reject)
    result = coord_command("config", "set", "search", "window", '{"hours": 25}')
    assert result.exit_code == exit_code
    assert ("coord config undo search window --if-revision " in result.stderr) == bool(exit_code)
    assert "window: rejected by 1 program" in coord_command("config", "get", "search").stderr


def test_describe_lists_types_and_harmless_defaults(coord_command: Any) -> None:
    declare(coord_command)
    coord_command("config", "set", "search", "ranking", '{"title": 3}')
    rows = json.loads(coord_command("config", "describe", "search", "-w", "json").stdout)
    assert [(row["name"], row["value"], row["types"], row["defaults"]) for row in rows[:3]] == [
        ("open", None, ["bool"], ["true"]),
        ("ranking", {"title": 3}, ["{title: float}"], []),
        ("token", None, ["str"], []),
    ]
    assert "(default)" in coord_command("config", "describe", "search").stdout
