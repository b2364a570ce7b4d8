"""The cells of the scorecard for programs with plain jobs."""

import pytest

from tests.scorecard.cells import check_cell, select_cells


@pytest.mark.parametrize("cell", select_cells("jobs"))
def test_a_cell_is_no_worse_than_recorded(cell):
    check_cell(cell)
