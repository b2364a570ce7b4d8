"""A duration that may be meant in months is not taken for minutes in silence."""

import click
import pytest

from coord.aliases import resolved_names
from coord.cli.arguments import SECONDS
from coord.errors import Misuse
from coord.workers.schedules.schedule import rule_of


@pytest.mark.parametrize("text", ["90m", "90 Min", "1H30M", "5400000MS"])
def test_files_and_options_take_clear_minutes(text):
    assert resolved_names({"every": text}, ("every_ms",)) == {"every_ms": 90 * 60_000}
    assert SECONDS.convert(text, None, None) == 90 * 60_000


@pytest.mark.parametrize("text", ["1M", " 6 M ", "1M1d"])
def test_a_duration_that_may_mean_months_is_refused(text):
    with pytest.raises(Misuse, match="write m for minutes"):
        resolved_names({"every": text}, ("every_ms",))
    with pytest.raises(Misuse, match="use `repeat`"):
        rule_of(text)
    with pytest.raises(click.BadParameter, match="write m for minutes"):
        SECONDS.convert(text, None, None)
