"""Only random passwords get the cheap hash."""

import pytest

from coord.auth.records import verifiers
from coord.client.auth import kept_password
from coord.client.passwords import generate_password, iterations_for


def test_a_generated_password_is_stored_with_the_minimum():
    assert verifiers.decode(kept_password(generate_password())).iterations == 4096


@pytest.mark.parametrize(
    "password", ["secret", "coord-generated-secret", "Correct-Horse-Battery-Staple-123"]
)
def test_a_chosen_password_keeps_the_slow_hash(password):
    assert iterations_for(password) == 600_000
