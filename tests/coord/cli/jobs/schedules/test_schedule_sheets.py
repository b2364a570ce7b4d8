"""`coord schedule import`, `export`, `edit` and `day`, and the search of `list`."""

import json
from pathlib import Path

from coord.workers.schedules.edits.edits import OLD_RUNS
from tests.coord.cli.jobs.declarations.test_apply import coord  # noqa: F401

HEAD = "name,title,job,days,time,args.text\n"
ROWS = "a,Lunch,push,daily,12:00,Soup for 9.99\nb,Breakfast,push,daily,8:00,Tea\n"


def test_an_import_shows_its_changes_asks_and_can_be_edited_and_exported(coord):  # noqa: F811
    Path("p.csv").write_text(HEAD + ROWS)
    assert "2 to create" in coord("schedule", "import", "p.csv", "--dry-run")
    assert "confirm with --yes" in coord("schedule", "import", "p.csv", code=2)
    assert not coord.stored("coord/schedule/")
    assert "undo --action" in coord("schedule", "import", "p.csv", "--yes")
    edit = ("schedule", "edit", "--search", "soup", "--replace", "9.99", "7.99", "time=13:00")
    assert "  args.text: 'Soup for 9.99' -> 'Soup for 7.99'" in coord(*edit, "--yes")
    lines = coord("schedule", "day", "tomorrow", "--zone", "Asia/Kolkata").splitlines()
    assert [line.partition("  originally ")[0] for line in lines] == [
        "13:30  planned  b  Breakfast  Tea",
        "18:30  planned  a  Lunch  Soup for 7.99",
    ]
    assert coord.json("schedule", "day", "tomorrow", "--search", "tea")[0]["name"] == "b"
    assert [it["name"] for it in coord.json("schedule", "list", "--sort", "title")] == ["b", "a"]
    assert [it["name"] for it in coord.json("schedule", "list", "--search", "7.99")] == ["a"]
    coord("schedule", "export", "out.csv")
    assert coord.json("schedule", "import", "out.csv")["unchanged"] == 2


def test_only_a_whole_sheet_suggests_removals(coord):  # noqa: F811
    Path("p.csv").write_text(HEAD + ROWS)
    coord("schedule", "import", "p.csv", "--source", "menu", "--yes")
    coord("schedule", "export", "soup.csv", "--search", "soup")
    Path("soup.csv").write_bytes(Path("soup.csv").read_bytes().replace(b"9.99", b"7.99"))

    def preview(*options):
        return coord("schedule", "import", "soup.csv", *options, code=2)  # not confirmed

    assert "still sending: b" in preview()
    assert "--remove" not in preview()
    assert "add --remove b" in preview("--source", "menu")
    assert "remove b" in preview("--remove", "b").splitlines()
    Path("soup.csv").write_text(HEAD + "a,Lunch,push,daily,12:00,Stew\n")
    assert "add --remove b or --keep. Nothing was changed" in preview("--yes")
    assert "done" in coord("schedule", "import", "soup.csv", "--keep", "--overwrite", "--yes")


def test_bad_rows_are_named_and_nothing_is_changed(coord):  # noqa: F811
    Path("p.csv").write_text(f"{HEAD}{ROWS}c,,push,daily,noon,x\nd,,push,often,8:00,x\n")
    said = coord("schedule", "import", "p.csv", "--yes", code=2)
    assert "row 4 (c): column time" in said
    assert "row 5 (d): column days" in said
    shown, _ = json.JSONDecoder().raw_decode(coord("schedule", "import", "p.csv", "-wjson", code=2))
    assert [each["row"] for each in shown["bad_rows"]] == [4, 5]
    assert not coord.stored("coord/schedule/")


def test_a_large_import_shows_its_progress(coord, monkeypatch):  # noqa: F811
    monkeypatch.setattr("coord.cli.jobs.schedules.schedule_sheets.REPORTED_MIN", 1)
    Path("p.csv").write_text(HEAD + "".join(f"p{n},,push,daily,9:00,x\n" for n in range(70)))
    said = coord("schedule", "import", "p.csv", code=2)
    assert said.index("64 of 70 checked") < said.index("70 of 70 checked")


def test_a_conflict_shows_both_values_and_can_be_resolved(coord):  # noqa: F811
    Path("p.csv").write_text(HEAD + ROWS)
    coord("schedule", "import", "p.csv", "--yes")
    coord("schedule", "edit", "b", "args.text=Coffee", "--yes")
    Path("p.csv").write_text(HEAD + ROWS.replace("Tea", "Juice"))
    (conflict,) = coord.json("schedule", "import", "p.csv")["conflicts"]
    assert conflict["cells"] == [{"column": "args.text", "before": "Coffee", "after": "Juice"}]
    assert "1 to change" in coord("schedule", "import", "p.csv", "--use-file", "b", "--dry-run")
    coord("schedule", "import", "p.csv", "--keep-current", "b")
    assert coord.json("schedule", "import", "p.csv")["conflicts"] == []


def test_a_recurring_rule_is_set_and_exported(coord):  # noqa: F811
    command = ("schedule", "set", "bins", "--job", "push", "--start", "2098-03-04 18:00")
    assert "use --repeat" in coord(*command, "--every", "2 weeks", code=2)
    coord(*command, "--repeat", "2 weeks")
    assert "every 2 weeks from 2098-03-04T18:00" in coord("schedule", "list")
    exported = coord("export")
    assert "repeat: 2 weeks" in exported


def test_the_occurrences_of_a_day_are_moved_after_a_question(coord):  # noqa: F811
    Path("p.csv").write_text(HEAD + ROWS.replace("daily", "Mon", 1))
    coord("schedule", "import", "p.csv", "--yes")
    move = ("schedule", "occurrences", "move", "2090-12-25", "--to", "2090-12-27")
    assert "confirm with --yes" in coord(*move, code=2)
    assert "no occurrence matches" in coord(*move, "--overdue", code=1)
    said = coord(*move, "--yes", "--why", "holiday", code=1)
    assert "a  2090-12-25T12:00:00Z  moved to 2090-12-27T12:00:00Z" in said
    assert "b  2090-12-25T08:00:00Z  rejected: its schedule has another occurrence" in said
    assert "holiday" in coord("schedule", "day", "2090-12-25", "--outcome", "moved")
    (line,) = coord.json("schedule", "day", "2090-12-27", "--name", "a")
    assert coord.json("schedule", "occurrences", "restore", line["occurrence"], "--yes")["done"]
    assert coord.json("schedule", "day", "2090-12-27", "--name", "a") == []


def test_a_sheet_with_its_own_headings_is_matched_once(coord):  # noqa: F811
    Path("p.csv").write_text("Campaign,Days,Time,Message\nLunch,daily,12:00,Soup\n")
    assert "--name-from" in coord("schedule", "import", "p.csv", code=2)
    layout = ("--job", "push", "--column", "Message=text", "--name-from", "Campaign")
    assert "1 to create" in coord("schedule", "import", "p.csv", *layout, "--yes")
    coord("schedule", "run", *(row["name"] for row in coord.json("schedule", "list")))
    Path("p.csv").write_text(Path("p.csv").read_text().replace("Soup", "Stew"))
    said = coord("schedule", "import", "p.csv", code=2)  # not confirmed
    assert "'Soup' -> 'Stew'" in said
    assert "1 unfinished run will continue" in said


def test_a_preview_in_json_warns_of_runs_that_keep_the_old_text(coord):  # noqa: F811
    Path("p.csv").write_text(HEAD + ROWS)
    coord("schedule", "import", "p.csv", "--yes")
    coord("schedule", "run", "a")
    plan = coord.json("schedule", "edit", "a", "b", "args.text=new", "--dry-run")
    assert [change["warnings"] for change in plan["changes"]] == [[OLD_RUNS], []]


def test_an_export_escapes_control_characters_only_on_a_terminal(coord, monkeypatch):  # noqa: F811
    Path("p.csv").write_text(HEAD + ROWS.replace("Tea", "Tea\x07"))
    coord("schedule", "import", "p.csv", "--yes")
    coord("schedule", "export", "plain.csv")
    monkeypatch.setattr("coord.process.terminal._is_terminal", lambda _stream: True)
    coord("schedule", "export", "terminal.csv")
    assert b"Tea\x07" in Path("plain.csv").read_bytes()
    assert rb"Tea\x07" in Path("terminal.csv").read_bytes()


def test_a_changed_row_without_a_name_needs_an_option(coord):  # noqa: F811
    def load(time, *options, code=0):
        Path("p.csv").write_text(f"date,time,args.text\n2098-03-04,{time},Tea\n")
        layout = ("--job", "push", "--name-from", "date", "--name-from", "time")
        return coord("schedule", "import", "p.csv", "--yes", *layout, *options, code=code)

    load("9:00")
    (name,) = (row["name"] for row in coord.json("schedule", "list"))
    coord("schedule", "pause", name)
    assert "accept that with --move" in load("10:00", code=2)
    assert "0 to create, 1 to change" in load("10:00", "--move")
    assert "paused: 'true' -> ''" in load("11:00", "--pair", f"2={name}", "--resume", name)
    assert "write it like 7=NAME" in load("12:00", "--pair", name, code=2)
    assert "1 to create" in load("12:00", "--keep")
