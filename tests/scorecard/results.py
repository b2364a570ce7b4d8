"""Reads and writes `results.txt`, and compares a cell with its recorded result."""

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from pathlib import Path

from tests.scorecard.cells import CELLS, score_cell
from tests.scorecard.judge import Fault, Faults, Verdict, give_verdict
from tests.scorecard.trades import TRADES

RESULTS = Path(__file__).with_name("results.txt")
_CELLS_HEADING = "# All cells"
_SEPARATOR = " | "

type Results = Mapping[str, Faults]


def find_regressions(known: Container[Fault], found: Faults) -> list[str]:
    """Describe each kind of harm or silence that was found, and is not yet known."""
    gained = (fault for fault in found if fault is not Fault.LATE and fault not in known)
    return [f"{fault}: {found[fault]}" for fault in gained]


def check_cell(cell: str) -> None:
    regressions = find_regressions(read_results()[cell], score_cell(cell))
    assert not regressions, f"{cell} has become worse: {'; '.join(regressions)}"


def read_results() -> dict[str, Faults]:
    lines = RESULTS.read_text().partition(_CELLS_HEADING)[2].splitlines()
    return dict(map(_parse_cell, filter(None, lines)))


def _parse_cell(line: str) -> tuple[str, Faults]:
    heading, *faults = line.split(_SEPARATOR)
    examples = (fault.split(": ", 1) for fault in faults)
    return heading.split()[0], {Fault(name): example for name, example in examples}


def format_cell(cell: str, faults: Faults) -> str:
    heading = f"{cell:29} {give_verdict(faults).value:6}"
    examples = (f"{fault}: {example}" for fault, example in faults.items())
    return _SEPARATOR.join([heading, *examples]).rstrip()


def format_totals(results: Results) -> str:
    totals = Counter(map(give_verdict, results.values()))
    counts = (f"{totals[verdict]} {verdict.value}" for verdict in Verdict)
    return f"{len(results)} cells: {', '.join(counts)}"


def format_results(results: Results) -> str:
    """Return the text of `results.txt`. Cells that no longer exist are dropped."""
    results = {cell: results[cell] for cell in CELLS if cell in results}
    sections = [
        "Written by `python -m tests.scorecard.record`. judge.py explains the faults.",
        format_totals(results),
        "# Accepted trades",
        *_format_trades(results),
        "# Harm and silence that no trade accepts",
        "\n".join(_list_bugs(results)) or "None.",
        _CELLS_HEADING,
        "\n".join(format_cell(cell, faults) for cell, faults in results.items()),
    ]
    return "\n\n".join(sections) + "\n"


def _format_trades(results: Results) -> Iterator[str]:
    def format_cells(cells: tuple[str, ...]) -> list[str]:
        return [f"    {format_cell(cell, results[cell])}" for cell in cells if cell in results]

    for trade in TRADES:
        remedy = [f"  With {trade.remedy}:", *format_cells(trade.remedied_cells)]
        yield "\n".join([trade.description, *format_cells(trade.cells), *remedy])


def _list_bugs(results: Results) -> Iterator[str]:
    for cell, faults in results.items():
        accepted = {trade.fault for trade in TRADES if cell in trade.cells}
        if bugs := find_regressions(accepted, faults):
            yield _SEPARATOR.join([f"    {cell}", *bugs])
