"""Automatic recomputation keeps results right, at a cost that does not depend on the history."""

import re

import pytest
from click.testing import CliRunner

from benchmarks.jobs import recompute_costs, unattended_year


def store_load(command):
    """Return the requests and the keys read of each measurement of a command."""
    result = CliRunner().invoke(recompute_costs.main, command, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return re.findall(r"(\d+) requests +(\d+) keys read", result.output)


def test_a_month_is_right_without_repairs_or_needless_recomputations():
    command = "--days 31 --shops 3 --irregular 0.15"
    result = CliRunner().invoke(unattended_year.main, command, catch_exceptions=False)
    assert result.exit_code == 0, result.output


def test_idle_schedules_cost_nothing_more_with_recompute():
    (with_option,) = store_load("idle --schedules 5")
    assert [with_option] == store_load("idle --schedules 1 --no-recompute")


@pytest.mark.campaign
def test_a_correction_reads_no_more_with_a_longer_history():
    short, long = store_load("correction --runs 100 250")
    assert int(long[1]) <= 1.05 * int(short[1])
