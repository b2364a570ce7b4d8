"""The cells of the scorecard for pipelines that stop at a failure."""

import pytest

from tests.scorecard.cells import check_cell, select_cells


@pytest.mark.parametrize("cell", select_cells("stopping_pipelines"))
def test_a_cell_is_no_worse_than_recorded(cell):
    check_cell(cell)
