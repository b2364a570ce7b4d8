"""The search for a seed that shows a planted bug.

seeds.json has the seed that each search last found, which is tried first. If a change has made
that seed's run take another course, the search goes on, which costs time but fails no test.
--record-costs updates the file.
"""

import json
import os
from collections.abc import Callable, Sequence
from pathlib import Path

SEEDS = Path(__file__).with_name("seeds.json")
found: dict[str, int] = {}
"""What the searches of the running test have found, for the recorder."""


def read_seeds():
    """Return the recorded seeds, by test and by the name of its search."""
    return json.loads(SEEDS.read_text())


def write_seeds(measured):
    """Replace the seeds of the tests in `measured`, and drop those of deleted tests."""
    lines = [
        f" {json.dumps(test)}: {json.dumps(each, sort_keys=True)}"
        for test, each in sorted((read_seeds() | measured).items())
        if each and _exists(test)
    ]
    SEEDS.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def _exists(test):
    file, _, name = test.partition("[")[0].partition("::")
    path = SEEDS.parents[1] / file
    return path.is_file() and f"def {name}(" in path.read_text()


def find_seed(seeds: Sequence[int], shows: Callable[[int], object], name: str = "seed") -> int:
    """Return one of `seeds` for which `shows` is true, or else fail the test.

    A test with several searches gives each a `name`.
    """
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0]
    known = read_seeds().get(test, {}).get(name)
    for seed in sorted(seeds, key=lambda each: each != known):
        if shows(seed):
            found[name] = seed
            return seed
    raise AssertionError(f"none of {len(seeds)} seeds shows the planted bug")
