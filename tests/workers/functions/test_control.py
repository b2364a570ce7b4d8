"""What a job raises about itself is checked where it is raised: it ends that attempt alone."""

import math
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers.functions.context import Retry, Snooze
from coord.workers.jobs.calls.checks import TIME_MS_MAX


@pytest.mark.parametrize(
    "after", [-1, math.inf, math.nan, 2**70, f"{TIME_MS_MAX + 1}ms", "5", True]
)
def test_an_invalid_wait_duration_raises_misuse(after: Any) -> None:
    with pytest.raises(Misuse, match="after"):
        Snooze(after=after)
    with pytest.raises(Misuse, match="after"):
        Retry(after=after)


def test_any_wait_up_to_ten_years_will_do() -> None:
    assert Snooze(after=TIME_MS_MAX / 1000).after_ms == TIME_MS_MAX
    assert Retry(after=0).after_ms == 0
