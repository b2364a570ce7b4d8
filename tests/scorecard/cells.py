"""The cells of the scorecard. A cell is named PROGRAM/SITUATION."""

import logging
from types import ModuleType

from coord.workers.testing.kit_log import words_to_logging
from tests.scorecard.judge import Faults, Judge
from tests.scorecard.play import play
from tests.scorecard.program import Program
from tests.scorecard.programs import durable_functions, gates, jobs, pipelines, schedules
from tests.scorecard.situations import SITUATIONS, Situation

PROGRAM_MODULES = (jobs, schedules, pipelines, gates, durable_functions)


def _find_programs(*modules: ModuleType) -> dict[str, Program]:
    members = (member for module in modules for member in vars(module).items())
    return {name: value for name, value in members if isinstance(value, Program)}


def list_cells(*modules: ModuleType) -> list[str]:
    """Return the cells of the programs in some modules."""
    programs = _find_programs(*modules)
    return [f"{name}/{situation}" for name in programs for situation in programs[name].situations]


PROGRAMS = _find_programs(*PROGRAM_MODULES)
CELLS = list_cells(*PROGRAM_MODULES)


def find_faults(program: Program, situation: Situation) -> Faults:
    logging.disable()  # formatting the tracebacks would take much of the time
    try:
        with words_to_logging():
            return Judge(play(program, situation)).find_faults()
    finally:
        logging.disable(logging.NOTSET)


def score_cell(cell: str) -> Faults:
    program, situation = cell.split("/")
    return find_faults(PROGRAMS[program], SITUATIONS[situation])
