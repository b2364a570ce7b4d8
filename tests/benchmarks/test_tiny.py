"""Every benchmark still runs, and prints its figures. How large they are is not judged."""

import re
import shlex
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from coord.testing.local_cluster import free_base_port
from tests import databases
from tests.benchmarks.running import PATIENCE_S, ROOT, outcome_of
from tests.benchmarks.tiny_runs import NOT_RUN, RUNS, Run
from tests.tiers import sampled

pytestmark = pytest.mark.integration

FIGURE = r"-?\d[\d,.]*"


def is_installed(need: str) -> bool:
    if need.startswith("import "):
        return find_spec(need.removeprefix("import ")) is not None
    return databases.is_installed(need) if need == "postgresql" else bool(shutil.which(need))


def command_of(run: Run, folder: Path) -> list[str]:
    checkout = folder / "checkout"  # whose .venv is the environment of the tests, wherever that is
    checkout.mkdir()
    (checkout / ".venv").symlink_to(sys.prefix)
    (checkout / "benchmarks").symlink_to(ROOT / "benchmarks")
    values = {"PORT": str(free_base_port(3)), "CHECKOUT": str(checkout)}
    arguments = [values.get(word, word) for word in shlex.split(run.command)[1:]]
    program = [f"benchmarks.{run.module}"]
    if run.constants:
        program = ["tests.benchmarks.shrunk", *program, repr(run.constants)]
    return [sys.executable, "-m", *program, *arguments]


@pytest.mark.timeout(PATIENCE_S + 20)
@pytest.mark.parametrize("run", sampled(RUNS), ids=lambda run: run.module)
def test_a_tiny_run_prints_its_figures(run: Run, tmp_path: Path) -> None:
    if missing := [need for need in run.needs if not is_installed(need)]:
        pytest.skip(f"needs {', '.join(missing)}")

    code, output = outcome_of(command_of(run, tmp_path), tmp_path)

    assert code in ((0, 1) if run.judges_speed else (0,)), output
    assert not (code and "Traceback" in output), output
    assert "takes the bare number" not in output, output
    assert re.search(run.prints.replace("#", FIGURE), " ".join(output.split())), output


def test_the_benchmarks_without_a_tiny_run_can_be_imported(tmp_path: Path) -> None:
    program = "; ".join(f"import benchmarks.{module}" for module in NOT_RUN)
    code, output = outcome_of([sys.executable, "-c", program], tmp_path)
    assert code == 0, output
