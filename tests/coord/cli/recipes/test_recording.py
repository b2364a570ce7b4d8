"""The commands of recipes record their changes, without messages and reasons."""

import json

from coord import ops


def test_signals_and_dead_items_are_in_the_activity_log(coord_command):
    for item in "12":
        coord_command.cluster.write(ops.put(f"queues/mail/dead/{item}", "body"))
    coord_command("items", "gate", "mail", "--signal")
    coord_command("items", "gate", "mail", "--send", "private")
    coord_command("items", "revive", "mail", "1")
    coord_command("items", "discard", "mail", "2")
    assert coord_command("items", "discard", "mail", "2").exit_code == 1
    output = coord_command("activity", "queues/mail/", "-w", "json").stdout
    actions = [record["action"] for record in json.loads(output)]
    assert actions == ["discard item", "retry item", "send signal"]
    assert "private" not in output


def test_only_a_key_that_a_gate_waits_for_is_signalled(coord_command):
    coord_command("items", "gate", "mail", "--signal")
    send = ("items", "gate", "mail", "--send", "", "--signal-key")
    assert "waits for the signal 'other'" in coord_command(*send, "other").stderr
    assert coord_command(*send, "queues/mail/gate/signal").exit_code == 0


def test_a_setting_is_written_only_at_the_revision_that_was_seen(coord_command):
    command = ("config", "set", "search", "rate")
    first = coord_command(*command, "1", "--if-revision", "0", "-w", "json")
    assert "has changed" in coord_command(*command, "2", "--if-revision", "0").stderr
    coord_command(*command, "3", "--if-revision", str(json.loads(first.stdout)["revision"]))
    assert coord_command("config", "get", "search", "rate").stdout == "3\n"


def test_the_same_undo_by_two_people_is_done_once(coord_command):
    coord_command("config", "set", "search", "rate", "1")
    edit = json.loads(coord_command("config", "set", "search", "rate", "2", "-w", "json").stdout)
    undo = ("config", "undo", "search", "rate", "--if-revision", str(edit["revision"]))
    assert coord_command(*undo).exit_code == 0
    assert "has changed" in coord_command(*undo).stderr
    assert coord_command("config", "get", "search", "rate").stdout == "1\n"
