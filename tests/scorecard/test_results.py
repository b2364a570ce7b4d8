"""The recorded results are complete, and only harm or silence counts as a regression."""

from pathlib import Path

import pytest

from tests.scorecard.cells import CELLS, PROGRAM_MODULES
from tests.scorecard.judge import Fault
from tests.scorecard.results import RESULTS, find_regressions, format_results, read_results
from tests.scorecard.situations import SITUATIONS
from tests.scorecard.trades import TRADES


def test_each_cell_and_trade_is_recorded():
    results = read_results()
    assert list(results) == CELLS
    assert format_results(results) == RESULTS.read_text()


def test_each_module_of_programs_is_scored_and_has_a_test_file():
    folder = Path(__file__).parent
    files = sorted(folder.glob("programs/*.py"))
    assert sorted(Path(module.__file__) for module in PROGRAM_MODULES) == files
    assert all((folder / f"test_{file.name}").exists() for file in files)


def test_each_situation_is_used():
    assert {cell.partition("/")[2] for cell in CELLS} == set(SITUATIONS)


def test_every_program_holds_without_trouble():
    results = read_results()
    assert [cell for cell in CELLS if cell.endswith("/calm") and results[cell]] == []


@pytest.mark.parametrize("trade", TRADES, ids=lambda trade: trade.cells[0])
def test_the_remedy_of_a_trade_leaves_no_harm_or_silence(trade):
    results = read_results()
    assert set(trade.cells) <= results.keys()
    for cell in trade.remedied_cells:
        assert find_regressions((), results[cell]) == []


def test_a_new_delay_is_no_regression_but_new_harm_or_silence_is():
    found = {Fault.LOST: "a", Fault.ORDER: "b", Fault.SILENT: "c", Fault.LATE: "d"}
    assert find_regressions({Fault.LOST}, found) == ["order: b", "silent: c"]
