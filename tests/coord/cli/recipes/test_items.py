"""`coord items put, take, list`: items for people and scripts."""

import base64
import json
import os
import signal
from pathlib import Path
from typing import Any

import pytest

from coord import ops
from tests.waiting import until


def _put(coord_command: Any, *bodies: str, name: str = "mail") -> list[str]:
    result = coord_command("items", "put", name, *bodies)
    assert result.exit_code == 0, result.stderr
    return list(result.stdout.split())


def _keys(coord_command: Any, place: str) -> list[str]:
    found = coord_command.cluster.store.read(ops.get(f"queues/mail/{place}/", prefix=True))
    return [kv.key.decode().rpartition("/")[2] for kv in found.kvs]


@pytest.fixture
def coord_command(coord_command: Any) -> Any:
    """Return a `coord` that goes on when it has made a watch."""
    coord_command.is_ended = False
    return coord_command


def _script(text: str) -> list[str]:
    return ["--exec", "sh", "-c", text]


def test_items_are_put_in_order_and_taken_in_order(coord_command: Any) -> None:
    ids = _put(coord_command, "one", "two")
    ids += _put(coord_command, "three")
    assert ids == sorted(ids)
    assert [coord_command("items", "take", "mail").stdout for _ in range(3)] == [
        "one\n",
        "two\n",
        "three\n",
    ]
    assert _keys(coord_command, "done") == ids


def test_an_item_put_first_is_taken_before_the_rest(coord_command: Any) -> None:
    _put(coord_command, "one")
    coord_command("items", "put", "mail", "--first", "urgent")
    assert coord_command("items", "take", "mail", "--count", "2").stdout == "urgent\none\n"


def test_without_a_body_stdin_is_the_item_or_each_of_its_lines(coord_command: Any) -> None:
    coord_command.given = b"a\nb\n"
    assert coord_command("items", "put", "mail").exit_code == 0
    assert len(coord_command("items", "put", "mail", "--lines").stdout.split()) == 2
    assert coord_command("items", "take", "mail", "--count", "3").stdout == "a\nb\n\na\nb\n"


def test_as_json_ids_and_items_are_documents(coord_command: Any) -> None:
    told = json.loads(coord_command("items", "put", "mail", "a", "b", "-w", "json").stdout)
    lines = coord_command("items", "take", "mail", "--count", "2", "-w", "json").stdout.splitlines()
    items = [json.loads(line) for line in lines]
    assert [item["id"] for item in items] == told["ids"]
    assert [base64.b64decode(item["body"]) for item in items] == [b"a", b"b"]
    assert {(item["attempt"], item["outcome"]) for item in items} == {(1, "taken")}


@pytest.mark.parametrize("words", [["--try"], ["--wait", "0.01"]])
def test_taking_from_an_empty_queue_without_waiting_is_unavailable(
    coord_command: Any, words: list[str]
) -> None:
    result = coord_command("items", "take", "mail", *words)
    assert (result.exit_code, result.stdout, result.stderr) == (4, "", "coord: nothing to take\n")
    assert coord_command.cluster.store.lease_count == 1  # that of the declaration


def test_a_queue_can_be_drained(coord_command: Any) -> None:
    _put(coord_command, "one", "two")
    result = coord_command("items", "take", "mail", "--count", "0", "--try")
    assert (result.exit_code, result.stdout) == (0, "one\ntwo\n")


def test_termination_while_waiting_leaves_nothing_behind(coord_command: Any) -> None:
    coord_command.is_ended = True
    result = coord_command("items", "take", "mail")
    assert result.exit_code == 143
    assert coord_command.cluster.store.lease_count == 1  # that of the declaration
    assert coord_command.cluster.store.read(ops.get("queues/", prefix=True)).count == 0


def test_a_command_gets_the_item_on_stdin_and_completes_it(
    coord_command: Any, tmp_path: Path
) -> None:
    (item,) = _put(coord_command, "to: ann")
    seen = tmp_path / "seen"
    script = f"(cat; echo; echo $COORD_ITEM_ID $COORD_ITEM_ATTEMPT $1) > {seen}"
    result = coord_command("items", "take", "mail", *_script(script), "sh", "--count")
    assert (result.exit_code, result.stderr) == (0, "")
    assert seen.read_text() == f"to: ann\n{item} 1 --count\n"
    assert _keys(coord_command, "done") == [item]


def test_a_command_that_fails_gives_the_item_back_and_its_exit_code_is_ours(
    coord_command: Any,
) -> None:
    (item,) = _put(coord_command, "one")
    result = coord_command("items", "take", "mail", *_script("exit 7"))
    assert result.exit_code == 7
    assert result.stderr == f"coord: {item}: exit code 7, returned after attempt 1\n"
    assert _keys(coord_command, "ready") == [item]
    assert "exit code 7" in str(coord_command.cluster.store.read(ops.get("queues/", prefix=True)))


def test_an_item_is_buried_after_its_last_attempt(coord_command: Any) -> None:
    (item,) = _put(coord_command, "one")
    words = ["items", "take", "mail", "--count", "0", "--try", "--attempts", "2"]
    result = coord_command(*words, *_script("exit 7"))
    assert result.exit_code == 7
    assert "returned after attempt 1" in result.stderr
    assert "buried after attempt 2" in result.stderr
    assert (
        coord_command("items", "list", "mail", "--place", "dead").stdout == f"dead {item} - one\n"
    )


def test_a_command_that_is_not_there_costs_no_item_its_attempts(
    coord_command: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    (item,) = _put(coord_command, "one")
    result = coord_command("items", "take", "mail", "--count", "0", "--exec", "no-such-command")
    assert result.exit_code == 127
    assert (capfd.readouterr().err + result.stderr).splitlines() == [
        "coord: no-such-command: command not found",
        f"coord: {item} was returned to the queue",
    ]
    assert _keys(coord_command, "ready") == [item]
    assert _keys(coord_command, "tries") == []


def test_a_command_that_does_not_read_the_item_is_no_trouble(coord_command: Any) -> None:
    _put(coord_command, 500_000 * "x")
    assert coord_command("items", "take", "mail", "--exec", "true").exit_code == 0


def _end_when_it_stands(coord_command: Any, tmp_path: Path, then: str) -> list[str]:
    """Have us told to end once the command, which does `then` when it is told, has begun."""
    ready = tmp_path / "ready"

    def end() -> None:
        until(ready.exists, "the command did not begin")
        os.kill(os.getpid(), signal.SIGTERM)

    coord_command.steps += [end]
    return _script(f"trap '{then}' TERM; touch {ready}; while true; do sleep 0.01; done")


def test_termination_signals_the_command_and_requeues_the_item(
    coord_command: Any, tmp_path: Path
) -> None:
    (item,) = _put(coord_command, "one")
    words = _end_when_it_stands(coord_command, tmp_path, "exit 5")
    result = coord_command("items", "take", "mail", "--count", "0", *words)
    assert (result.exit_code, result.stderr) == (5, f"coord: {item} was returned to the queue\n")
    assert _keys(coord_command, "ready") == [item]
    assert _keys(coord_command, "tries") == []


def test_command_that_succeeds_after_sigterm_completes_its_item_and_take_stops(
    coord_command: Any, tmp_path: Path
) -> None:
    first, second = _put(coord_command, "one", "two")
    words = _end_when_it_stands(coord_command, tmp_path, "exit 0")
    result = coord_command("items", "take", "mail", "--count", "0", *words)
    assert (result.exit_code, result.stderr) == (143, "")
    assert (_keys(coord_command, "done"), _keys(coord_command, "ready")) == ([first], [second])


def test_an_item_whose_reader_is_gone_is_handed_back(
    coord_command: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    (item,) = _put(coord_command, "one")

    def gone(*lines: bytes) -> None:
        raise BrokenPipeError(32, "Broken pipe")

    monkeypatch.setattr("coord.cli.recipes.queue_items.print_bytes", gone)
    result = coord_command("items", "take", "mail")
    assert result.exit_code == 1
    assert f"coord: {item} was returned to the queue\n" in result.stderr
    assert _keys(coord_command, "ready") == [item]


def test_an_item_taken_away_while_a_command_runs_ends_it(coord_command: Any) -> None:
    _put(coord_command, "one")
    cluster = coord_command.cluster
    coord_command.steps += [lambda: cluster.write(ops.delete("queues/mail/held/", prefix=True))]
    result = coord_command("items", "take", "mail", "--exec", "sleep", "60")
    assert (result.exit_code, result.stderr) == (1, "coord: the item was lost\n")


def test_items_are_listed_where_they_are(coord_command: Any) -> None:
    first, second = _put(coord_command, "one", "two")
    cluster = coord_command.cluster
    cluster.write(ops.put(f"queues/mail/held/w7/{first}", "one"))
    cluster.write(ops.delete(f"queues/mail/ready/{first}"))
    listed = coord_command("items", "list", "mail").stdout
    assert listed == f"ready {second} - two\nheld {first} w7 one\n"
    as_json = json.loads(coord_command("items", "list", "mail", "-w", "json").stdout)
    assert as_json[1] == {
        "place": "held", "id": first, "by": "w7", "attempts": 0, "body": "b25l",
    }  # fmt: skip
    assert "w7" in coord_command("items", "list", "mail", "-w", "table").stdout


def test_queues_are_found_and_counted(coord_command: Any) -> None:
    _put(coord_command, "one", "two")
    _put(coord_command, "x", name="mail-out")
    _put(coord_command, "y", name="a")
    coord_command("items", "take", "mail")
    assert coord_command("items", "list").stdout == (
        "a ready 1 held 0 done 0 dead 0\n"
        "mail ready 1 held 0 done 1 dead 0\n"
        "mail-out ready 1 held 0 done 0 dead 0\n"
    )
    as_json = json.loads(coord_command("items", "list", "-w", "json").stdout)
    assert as_json["mail"] == {"ready": 1, "held": 0, "done": 1, "dead": 0}
    assert coord_command("items", "list", "--prefix", "other/").stdout == ""


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["put", "a/b", "x"], "or contain a slash"),
        (["put", "", "x"], "must not be empty"),
        (["put", "a", "--lines", "x"], "--lines and BODY are mutually exclusive"),
        (["put", "a", "--lines"], "nothing to put"),
        (["take", "a", "--exec"], "--exec needs a command"),
        (["take", "a", "--try", "--wait", "1"], "are mutually exclusive"),
        (["take", "a", "--count", "-1"], "not in the range"),
        (["take", "a", "true"], "unexpected extra argument"),
        (["list", "a", "--place", "limbo"], "limbo"),
        (["list", "a/b"], "or contain a slash"),
        (["list", "a", "--limit", "0"], "not in the range"),
    ],
)
def test_a_command_line_that_cannot_work_is_a_one_line_usage_error(
    coord_command: Any, args: list[str], said: str
) -> None:
    result = coord_command("items", *args)
    assert result.exit_code == 2
    assert said in result.stderr
    assert result.stderr.count("\n") == 1
    assert coord_command.cluster.store.key_count == 0


def test_a_list_that_is_cut_says_so(coord_command: Any) -> None:
    _put(coord_command, "one", "two")
    assert "raise --limit" in coord_command("items", "list", "mail", "--limit", "1").stderr
    assert not coord_command("items", "list", "mail", "--limit", "2").stderr


def test_a_named_item_has_its_own_body_and_frees_its_name(coord_command: Any) -> None:
    stored = "\0\4dumpcopy it"
    named, _ = _put(coord_command, stored, stored)  # the second only looks like a named item
    coord_command.cluster.write(ops.put(f"queues/mail/name/dump/{named}"))
    listed = coord_command("items", "list", "mail").stdout.splitlines()
    assert [line.partition(" - ")[2] for line in listed] == ["copy it", stored]
    assert coord_command("items", "take", "mail", "--count", "2").stdout == f"copy it\n{stored}\n"
    assert _keys(coord_command, "name") == []
