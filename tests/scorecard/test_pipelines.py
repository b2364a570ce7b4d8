"""The scorecard's cells for the programs in `programs/pipelines.py`."""

import pytest

from tests.scorecard.cells import list_cells
from tests.scorecard.programs import pipelines
from tests.scorecard.results import check_cell


@pytest.mark.parametrize("cell", list_cells(pipelines))
def test_a_cell_gains_no_harm_or_silence(cell):
    check_cell(cell)
