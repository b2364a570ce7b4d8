"""Only random passwords get the cheap hash."""

import json
from pathlib import Path

import pytest

from coord.auth.records import verifiers
from coord.client.auth import kept_password
from coord.client.passwords import generate_password, iterations_for


@pytest.fixture(scope="module")
def cheap_password_hashes():
    """Keep the real number of iterations, unlike all other tests."""


def test_a_generated_password_is_stored_with_the_minimum():
    assert verifiers.decode(kept_password(generate_password())).iterations == 4096


@pytest.mark.parametrize(
    "password", ["secret", "coord-generated-secret", "Correct-Horse-Battery-Staple-123"]
)
def test_a_chosen_password_keeps_the_slow_hash(password):
    assert iterations_for(password) == 600_000


def test_the_stored_form_of_a_generated_password_stays_recognized():
    golden = Path(__file__).parents[2] / "golden/generated-passwords-1.json"
    assert iterations_for(json.loads(golden.read_text())["password"]) == 4096
