"""The scorecard's cells for the programs in `programs/schedules.py`."""

import pytest

from tests.scorecard.cells import list_cells
from tests.scorecard.programs import schedules
from tests.scorecard.results import check_cell


@pytest.mark.parametrize("cell", list_cells(schedules))
def test_a_cell_gains_no_harm_or_silence(cell):
    check_cell(cell)
