"""The scorecard's cells for the programs in `programs/durable_functions.py`."""

import pytest

from tests.scorecard.cells import list_cells
from tests.scorecard.programs import durable_functions
from tests.scorecard.results import check_cell


@pytest.mark.parametrize("cell", list_cells(durable_functions))
def test_a_cell_gains_no_harm_or_silence(cell):
    check_cell(cell)
