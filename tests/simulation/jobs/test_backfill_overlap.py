"""The overlap check of the combinations simulator, for retried backfill runs."""

from simulation.jobs.combinations.run import run_seed


def test_retrying_an_unfinished_run_of_an_unlimited_backfill_does_not_block_the_schedule() -> None:
    assert run_seed(469194652).failure == ""
