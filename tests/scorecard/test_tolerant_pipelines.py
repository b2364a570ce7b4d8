"""The cells of the scorecard for pipelines that tolerate failures or wait at gates."""

import pytest

from tests.scorecard.cells import check_cell, select_cells


@pytest.mark.parametrize("cell", select_cells("tolerant_pipelines"))
def test_a_cell_is_no_worse_than_recorded(cell):
    check_cell(cell)
