"""With `item_key`, equal fields in another class are not the same item."""

from dataclasses import dataclass, make_dataclass
from pathlib import Path

import msgspec
import pytest

from coord.workers import App, Kit, PipelineBuilder, State, all_done
from coord.workers.jobs.fields.stage_note import StageNote

GOLDEN = Path(__file__).parents[2] / "golden" / "item-classes-level-10.json"


@dataclass
class Credit:
    cents: int


@dataclass
class Debit:
    cents: int


@dataclass
class OldCredit:
    cents: int


MovedCredit = make_dataclass("Credit", [("cents", int)], module="elsewhere")


@dataclass
class Line:
    payee: str
    entries: list[Credit | Debit]


@pytest.mark.parametrize(
    ("first", "second", "kind"),
    [
        (Credit, Credit, "unchanged"),
        (MovedCredit, Credit, "unchanged"),
        (Debit, Credit, "changed"),
        (OldCredit, Credit, "uncertain"),
    ],
)
def test_another_class_is_a_change_only_if_the_function_accepts_both(first, second, kind):
    app = App()
    lines = []
    booked = []

    @app.job(queue="statements", partition="{day}", latest_wins=True)
    def statement(day: str) -> None: ...

    @app.job
    def parse() -> list[Line]:
        return lines

    @app.job
    def book(line: Line) -> None:
        booked.append(type(line.entries[0]))

    night = PipelineBuilder("books")
    parsed = night.stage(parse, gate=all_done("statements", 1))()
    night.stage(book, item_key="{line[payee]}")(parsed.each())
    with Kit(app, start="2026-03-02T02:55:00Z", check_failures=False) as kit:
        app.schedule("books", "0 3 * * *", night.build(), covers="previous day", recompute="35d")
        for entry_class in first, second:
            lines[:] = [Line("ann", [entry_class(500)])]
            statement.enqueue("2026-03-01")
            kit.advance(minutes=15)
        assert booked[0] is first or first not in (Credit, Debit)
        assert booked[1:] == [second] * (kind == "changed")
        dead = kit.jobs(state=State.DEAD)
        assert len(dead) == (kind == "uncertain")
        for job in dead:
            assert "Credit, OldCredit" in job.job.history[-1].cause
            app.jobs.replay(job.id)
            kit.advance(minutes=1)
            assert booked[1:] == [second]


def test_the_note_is_written_and_read_as_in_the_golden_file():
    note = StageNote(doubt="why", changed_classes=("Credit", "Debit"))
    assert msgspec.json.encode(note) == GOLDEN.read_bytes().strip()
    assert msgspec.json.decode(GOLDEN.read_bytes(), type=StageNote) == note
