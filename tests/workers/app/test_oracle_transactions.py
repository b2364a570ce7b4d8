"""Open transactions on Oracle, with a mock in place of the driver."""

from unittest.mock import MagicMock

import pytest

from coord.workers.app.django_setup import _roll_back


@pytest.mark.parametrize("transaction_id", [None, "7.12.4711"])
def test_only_a_transaction_with_an_id_is_rolled_back(transaction_id):
    connection = MagicMock(
        vendor="oracle", autocommit=False, in_atomic_block=False, atomic_blocks=[]
    )
    connection.connection.cursor().__enter__().fetchone.return_value = (transaction_id,)
    assert _roll_back(connection, 0) == bool(transaction_id)
    assert connection.cursor().__enter__().execute.called == bool(transaction_id)
