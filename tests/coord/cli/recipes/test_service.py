"""`coord service`: who serves what."""

import json
from typing import Any

import pytest

from coord import ops
from coord.recipes.registry import Instance, encode
from coord.recipes.services.records import Marks, Unhealthy, with_marks


def _list(coord_command: Any, *instances: Instance) -> None:
    for each in instances:
        coord_command.cluster.write(ops.put(f"services/search/{each.address}", encode(each)))


def test_live_instances_are_listed_by_service_and_address(coord_command: Any) -> None:
    _list(coord_command, Instance("b:2"), Instance("a:1", 2, {"zone": "north"}))
    assert coord_command("service", "list", "search").stdout == "a:1\nb:2\n"
    assert coord_command("service", "list").stdout == "search a:1\nsearch b:2\n"
    as_json = json.loads(coord_command("service", "list", "-w", "json").stdout)
    assert as_json["search"][0] == {"address": "a:1", "weight": 2, "metadata": {"zone": "north"}}
    assert "zone=north" in coord_command("service", "list", "-w", "table").stdout
    assert coord_command("service", "list", "nothing").stdout == ""


def test_follow_prints_one_line_per_list_until_terminated(coord_command: Any) -> None:
    _list(coord_command, Instance("a:1"))
    coord_command.steps += [
        lambda: _list(coord_command, Instance("b:2")),
        lambda: coord_command.cluster.write(ops.delete("services/search/", prefix=True)),
    ]
    result = coord_command("service", "follow", "search")
    assert result.stdout == "a:1\na:1 b:2\nnobody\n"
    assert result.exit_code == 143


def test_followed_as_json_each_list_is_one_document(coord_command: Any) -> None:
    coord_command.steps.append(lambda: _list(coord_command, Instance("b:2")))
    lines = coord_command("service", "follow", "search", "-w", "json").stdout.splitlines()
    assert [len(json.loads(line)["instances"]) for line in lines] == [0, 1]


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["search", "0.0.0.0:80"], "others cannot connect"),
        (["search", "10.0.0.7"], "must be HOST:PORT"),
        (["a/b", "10.0.0.7:80"], "contain a slash"),
        (["search", "10.0.0.7:80", "--meta", "zone"], "not KEY=VALUE"),
        (["search", "10.0.0.7:80", "--weight", "0"], "0 is not in the range"),
        (["search", "10.0.0.7:80", "--ttl", "never"], "not a number of seconds"),
    ],
)
def test_invalid_registration_is_a_one_line_usage_error(
    coord_command: Any, args: list[str], said: str
) -> None:
    result = coord_command("service", "register", *args)
    assert result.exit_code == 2
    assert said in result.stderr
    assert result.stderr.count("\n") == 1
    assert coord_command.cluster.store.lease_count == 0


def _register(coord_command: Any, address: str, **marks: Any) -> None:
    value = with_marks(encode(Instance(address)), Marks(drainable=True, **marks))
    coord_command.cluster.write(ops.put(f"services/search/{address}", value))


def test_a_drained_instance_is_listed_only_with_all(coord_command: Any) -> None:
    _register(coord_command, "a:1")
    _register(coord_command, "b:2")
    _register(coord_command, "c:3", unhealthy=Unhealthy(0, "the check returned False"))
    drained = coord_command("service", "drain", "search", "a:1", "--for", "30m", "--reason", "disk")
    assert drained.stdout.startswith("a:1 of search is drained; the drain expires in ")
    listed = coord_command("service", "list", "search")
    assert listed.stdout == "b:2\n"
    assert "2 drained or unhealthy" in listed.stderr
    everything = coord_command("service", "list", "--all").stdout
    assert "(disk); the drain expires in" in everything
    assert "the check returned False" in everything
    rows = json.loads(coord_command("service", "list", "--all", "-w", "json").stdout)
    assert [row["state"] for row in rows] == ["drained", "healthy", "unhealthy"]
    assert rows[0]["drain"]["until_unix_ms"] - rows[0]["drain"]["since_unix_ms"] == 1_800_000
    assert "no longer drained" in coord_command("service", "undrain", "search", "a:1").stdout
    assert "was not drained" in coord_command("service", "undrain", "search", "a:1").stdout
    assert coord_command("service", "list", "search").stdout == "a:1\nb:2\n"


def test_draining_the_last_instance_needs_confirmation(coord_command: Any) -> None:
    _register(coord_command, "a:1")
    drain = ("service", "drain", "search", "a:1", "--permanent")
    refused = coord_command(*drain)
    assert refused.exit_code == 2
    assert "last usable instance of search" in refused.stderr
    assert coord_command("service", "list", "search").stdout == "a:1\n"
    assert "the drain is permanent" in coord_command(*drain, "--yes").stdout
    assert coord_command("service", "list", "search").stdout == ""
    assert coord_command(*drain, "--for", "1h").exit_code == 2
