"""No benchmark decays unnoticed, and none stays without a use."""

import re
from pathlib import Path

from tests.benchmarks.tiny_runs import NOT_RUN, RUNS, STARTED_BY

FOLDER = Path(__file__).resolve().parents[2] / "benchmarks"
PROGRAMS = {
    f"{path.parent.name}.{path.stem}"
    for path in FOLDER.glob("*/*.py")
    if '== "__main__"' in path.read_text()
}


def test_every_benchmark_has_a_tiny_run_or_a_reason() -> None:
    listed = [*{run.module for run in RUNS}, *NOT_RUN, *STARTED_BY]
    assert sorted(listed) == sorted(PROGRAMS), "see tests/benchmarks/tiny_runs.py"


def test_a_part_is_used_by_its_benchmark() -> None:
    for part, benchmark in STARTED_BY.items():
        source = FOLDER.joinpath(*benchmark.split(".")).with_suffix(".py").read_text()
        assert re.search(rf"\b{part.partition('.')[2]}\b", source), part


def test_every_module_is_in_the_folder_of_a_subject() -> None:
    assert list(FOLDER.glob("*.py")) == []


def test_every_benchmark_is_in_the_readme_of_benchmarks() -> None:
    page = (FOLDER / "README.md").read_text()
    named = set(re.findall(r"(?:`make |`|benchmarks\.)([\w.]+)", page))
    assert PROGRAMS - set(STARTED_BY) - named == set()
