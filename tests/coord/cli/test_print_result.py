"""`print_result` prints a result in one format, and evaluates only what that format needs."""

import asyncio

import pytest

from coord.cli.output import Format, Table, print_note, print_result, read_and_print


def unused():
    raise AssertionError("evaluated for another format")


def test_json_is_one_line(capsys):
    print_result(Format.JSON, ({"n": n} for n in range(2)), unused, unused)
    print_result(Format.JSON, lambda: {"a": None}, unused)
    print_note(Format.JSON, unused)
    assert capsys.readouterr().out == '[{"n":0},{"n":1}]\n{"a":null}\n'


def test_text_is_printed_line_by_line(capsys):
    print_result(
        Format.SIMPLE, unused, ["a", (line for line in ("", "b")), lambda: "c", None], unused
    )
    assert capsys.readouterr().out == "a\n\nb\nc\n"


def test_a_table_replaces_the_text_if_there_is_one(capsys):
    print_result(Format.TABLE, unused, "plain")
    assert capsys.readouterr().out == "plain\n"
    print_result(Format.TABLE, unused, unused, Table(["heading"], [["cell"]]))
    assert {"heading", "cell"} <= {*capsys.readouterr().out.split()}


@pytest.mark.parametrize(
    ("form", "expected"),
    [(Format.JSON, '"data"'), (Format.SIMPLE, "text"), (Format.TABLE, "table")],
)
def test_only_the_chosen_format_is_read(capsys, form, expected):
    reads = []

    async def read(name):
        reads.append(name)
        return name

    asyncio.run(
        read_and_print(form, lambda: read("data"), lambda: read("text"), lambda: read("table"))
    )
    assert (capsys.readouterr().out, len(reads)) == (expected + "\n", 1)


GROUP, SAMPLE = "default:811fab53d2bcc5f6", "default:50006645937bfedd1000c"


@pytest.mark.parametrize("width", [40, 80, 100, 130, 200])
def test_a_narrow_table_keeps_its_ids_whole_and_cuts_nothing(capsys, monkeypatch, width):
    monkeypatch.setattr("coord.cli.output.PIPED_WIDTH", width)
    row = [GROUP, 3, f"no answer from {'q' * 70} [bold]", "2027-01-05 21:24:12Z", SAMPLE]
    print_result(Format.TABLE, unused, Table(["id", "dead", "error", "last", "sample"], [row]))
    shown = capsys.readouterr().out
    assert {GROUP, SAMPLE, "21:24:12Z", "[bold]"} <= {*shown.split()}
    assert shown.count("q") == 70
    assert ("│" in shown) == (width >= 100)
