"""The drill accepts the starts and deaths that lost claims explain, and no others."""

import pytest

from simulation.chaos.jobs.drill import is_due_to_losses


@pytest.mark.parametrize(
    ("attempts_max", "starts", "lost_claims", "is_dead", "is_explained"),
    [
        (5, 1, 0, False, True),
        (5, 2, 1, False, True),
        (5, 2, 0, False, False),
        (1, 0, 1, True, True),
        (1, 1, 0, True, False),
        (2, 3, 3, True, True),
        (2, 3, 2, True, False),
        (5, 4, 4, True, False),
    ],
)
def test_each_further_start_and_each_attempt_of_a_dead_job_needs_a_lost_claim(
    attempts_max, starts, lost_claims, is_dead, is_explained
) -> None:
    assert is_due_to_losses(attempts_max, starts, lost_claims, is_dead=is_dead) is is_explained
