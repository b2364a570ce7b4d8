"""Scores the cells of the scorecard, and compares them with those in `results.txt`.

A cell is named PROGRAM/SITUATION. Its line in that file has the figures that are not zero, and an
example for each broken invariant and each trade; see `judge`.
"""

import logging
from collections.abc import Mapping
from pathlib import Path

from tests.scorecard.judge import ON_TIME, Judge, Score
from tests.scorecard.play import play
from tests.scorecard.programs import PROGRAMS
from tests.scorecard.situations import MINUTE, SITUATIONS

RESULTS = Path(__file__).with_name("results.txt")
CELLS = [
    f"{program_name}/{situation_name}"
    for program_name, program in PROGRAMS.items()
    for situation_name, situation in SITUATIONS.items()
    if not situation.trait or situation.trait in program.traits
]
GROUPS = {
    "jobs": ("plain_jobs", "order_key", "order_skip", "unique_keep", "debounce", "limit", "batch"),
    "schedules": (
        "hourly_poll", "hourly_covers", "hourly_spawn", "daily_day", "daily_message", "daily_pair",
    ),
    "stopping_pipelines": (
        "pipe_stop", "pipe_message", "failure_stage", "pipe_awaited", "pipe_unique",
    ),
    "tolerant_pipelines": ("pipe_continue", "gate_partitions", "gate_drained"),
    "durable_functions": ("flow_undo", "flow_fallback", "flow_catch_all", "flow_fan_out"),
}  # fmt: skip
"""The programs of each test file. CI runs files in parallel, so they take about equally long."""
_TOLERANCES = {
    "missing": 0,
    "wrong": 0,
    "repeated": 0,
    "delay": ON_TIME // MINUTE,
    "recovery": ON_TIME // MINUTE,
}


def score_cell(cell: str) -> Score:
    program, situation = cell.split("/")
    logging.disable()  # formatting the tracebacks would take much of the time
    try:
        return Judge(play(PROGRAMS[program], SITUATIONS[situation])).score()
    finally:
        logging.disable(logging.NOTSET)


def find_regressions(old: Score, new: Score) -> list[str]:
    """Describe each respect in which a cell has become worse."""
    return [
        *(f"breaks {label}: {new.labels[label]}" for label in sorted(new.broken - old.broken)),
        *(
            f"{figure} rises from {getattr(old, figure)} to {getattr(new, figure)}"
            for figure, tolerance in _TOLERANCES.items()
            if getattr(new, figure) > getattr(old, figure) + tolerance
        ),
    ]


def format_line(cell: str, score: Score) -> str:
    figures = (f"{name}={value}" for name in _TOLERANCES if (value := getattr(score, name)))
    summary = " ".join([f"{cell:22}", "FAILS" if score.broken else "holds", *figures])
    return " | ".join([summary, *map(" ".join, sorted(score.labels.items()))])


def parse_line(line: str) -> tuple[str, Score]:
    summary, *examples = line.split(" | ")
    cell, _, *figures = summary.split()
    values = {name: int(value) for name, value in (figure.split("=") for figure in figures)}
    return cell, Score(dict(example.split(" ", 1) for example in examples), **values)


def read_results() -> dict[str, Score]:
    return dict(map(parse_line, RESULTS.read_text().splitlines()))


def write_results(scores: Mapping[str, Score]) -> None:
    lines = (format_line(cell, scores[cell]) for cell in CELLS if cell in scores)
    RESULTS.write_text("".join(f"{line}\n" for line in lines))


def select_cells(group: str) -> list[str]:
    return [cell for cell in CELLS if cell.partition("/")[0] in GROUPS[group]]


def check_cell(cell: str) -> None:
    """Fail if a cell is worse than its recorded result."""
    regressions = find_regressions(read_results()[cell], score_cell(cell))
    assert not regressions, f"{cell}: {'; '.join(regressions)}"
