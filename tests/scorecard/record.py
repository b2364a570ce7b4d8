"""Plays cells, prints those whose faults have changed, and updates `results.txt`.

python -m tests.scorecard.record [PATTERN...]   # such as 'pipe_*/4h*'; by default, all cells
"""

# ruff: noqa: T201
import gc
import multiprocessing
import sys
from concurrent.futures import ProcessPoolExecutor
from fnmatch import fnmatch

from tests.scorecard.cells import CELLS, score_cell
from tests.scorecard.results import (
    RESULTS,
    find_regressions,
    format_cell,
    format_results,
    format_totals,
    read_results,
)


def record(patterns: list[str]) -> None:
    cells = [cell for cell in CELLS if any(fnmatch(cell, pattern) for pattern in patterns)]
    if not cells:
        sys.exit(f"no cell matches {' '.join(patterns)}; a cell is named like {CELLS[0]}")
    results = read_results()
    gc.freeze()  # the collector need not search the imported modules again and again
    try:
        with ProcessPoolExecutor(mp_context=multiprocessing.get_context("fork")) as pool:
            for cell, faults in zip(cells, pool.map(score_cell, cells), strict=True):
                recorded = results.get(cell, {})
                if faults.keys() != recorded.keys():
                    mark = "WORSE" if find_regressions(recorded, faults) else ""
                    print(f"{mark:5} {format_cell(cell, faults)}", flush=True)
                results[cell] = faults
    finally:  # an error in one cell keeps the results before it
        RESULTS.write_text(format_results(results))
    print(format_totals(read_results()))


if __name__ == "__main__":
    record(sys.argv[1:] or ["*"])
