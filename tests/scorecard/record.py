"""Scores cells, prints those that have changed, and updates `results.txt`.

python -m tests.scorecard.record [PATTERN...]   # such as 'pipe_*/4h'; by default, all cells
"""

# ruff: noqa: T201
import sys
from fnmatch import fnmatch

from tests.scorecard.cells import (
    CELLS,
    find_regressions,
    format_line,
    read_results,
    score_cell,
    write_results,
)


def record(patterns: list[str]) -> None:
    cells = [cell for cell in CELLS if any(fnmatch(cell, pattern) for pattern in patterns)]
    if not cells:
        sys.exit(f"no cell matches {' '.join(patterns)}; a cell is named like {CELLS[0]}")
    scores = read_results()
    for cell in cells:
        old = scores.get(cell)
        new = scores[cell] = score_cell(cell)
        if new != old:
            print(format_line(cell, new), flush=True)
        for regression in find_regressions(old or new, new):
            print(f"    WORSE: {regression}")
    write_results(scores)
    print(f"{sum(not score.broken for score in scores.values())} of {len(scores)} cells hold")


if __name__ == "__main__":
    record(sys.argv[1:] or ["*"])
