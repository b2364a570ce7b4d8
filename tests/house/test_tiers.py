"""Every test belongs to a tier, and a complete run cannot skip one in silence."""

import ast
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.costs import FileCost, Measurement, read_costs, slowest_first, summarize
from tests.house.sample_project import create_project, run_pytest
from tests.tiers import (
    ALWAYS_IN_CI,
    HERE,
    QUICK_CPU_S,
    SMOKE_TEST,
    choose_quick_files,
    package_of,
)

SAMPLE = """
import pytest
from tests.tiers import sampled

def test_plain(): ...
@pytest.mark.parametrize("seed", sampled(range(3)))
def test_seeds(seed): ...
@pytest.mark.parametrize("size", ["small", "large"])
def test_sizes(size): ...
@pytest.mark.integration
def test_process(): ...
def test_promise(): ...
"""
PROPERTY = """
from hypothesis import given, strategies

@given(strategies.none())
def test_property(value): ...
"""
SAMPLE_COST = {
    "simple_functions": 3,
    "costly": {"test_sizes[large]": [2, 2], "test_promise": [9, 9]},
}
CHEAP_AND_SIMPLE = {"test_plain", "test_seeds[0]", "test_sizes[small]"}


@pytest.fixture
def project(tmp_path):
    """A project with these plugins, a few tests, their costs and one guarantee."""
    create_project(tmp_path, SAMPLE)
    costs = {
        "tests/test_it.py": SAMPLE_COST,
        "tests/coord/test_it.py": SAMPLE_COST,
        "tests/docs/test_it.py": {"costly": {"test_page": [9, 9]}},
    }
    (tmp_path / "tests/costs.json").write_text(json.dumps(costs))
    return tmp_path


def passed(project, *arguments):
    ran = run_pytest("-rp", *arguments, root=project)
    assert ran.returncode == 0, ran.stdout
    return [line.partition("::")[2] for line in ran.stdout.splitlines() if line[:6] == "PASSED"]


@pytest.mark.integration
def test_the_quick_tests_are_cheap_and_simple_and_no_other_file_is_imported(project):
    (package := project / "tests/coord").mkdir()
    (package / "test_unmeasured.py").write_text("raise ImportError")
    (package / "test_it.py").write_text(SAMPLE + PROPERTY)
    assert set(passed(project, "--tier=quick")) == CHEAP_AND_SIMPLE


@pytest.mark.integration
def test_ci_runs_cheap_and_new_tests_and_of_the_costly_ones_only_those_it_must(project):
    (project / "tests/test_unmeasured.py").write_text("def test_new(): ...")
    (project / "tests/docs").mkdir()
    (project / "tests/docs/test_it.py").write_text("def test_page(): ...")
    others = {"test_process", "test_new", "test_promise", "test_page"}
    assert set(passed(project, "--tier=ci", "-n1")) == CHEAP_AND_SIMPLE | others


def test_the_packages_share_the_budget_and_each_gets_its_best_file():
    functions = {"a/1": 40, "a/2": 30, "a/3": 20, "b/1": 1, "b/2": 2, "c/1": 39, "c/2": 29}
    cpu_s = QUICK_CPU_S / 4 - 1
    costs = {
        f"tests/coord/{name}": FileCost(simple_functions=count, simple_cpu_s=cpu_s)
        for name, count in functions.items()
    }
    chosen = {f"tests/coord/{name}" for name in ("a/1", "a/2", "b/2", "c/1")}
    assert choose_quick_files(costs) == chosen | {SMOKE_TEST}


def test_every_package_has_quick_tests():
    folders = [HERE / "recipes", HERE / "transport", *HERE.glob("coord/*"), *HERE.glob("workers/*")]
    tested = {f"tests/{each.relative_to(HERE)}" for each in folders if any(each.rglob("test_*.py"))}
    assert tested - set(map(package_of, choose_quick_files(read_costs()))) == set()


def test_the_files_that_the_tiers_name_exist():
    named = [*ALWAYS_IN_CI, *choose_quick_files(read_costs())]
    assert [path for path in named if not (HERE.parent / path).exists()] == []


def test_the_cost_of_a_file_lists_its_costly_tests_and_adds_up_the_others():
    measurements = {
        "test_cases[1]": Measurement(True, cpu_s=0.25, elapsed_s=1),
        "test_cases[2]": Measurement(True, cpu_s=0.25, elapsed_s=1),
        "test_cases[3]": Measurement(True, cpu_s=3, elapsed_s=4),
        "test_process": Measurement(False, cpu_s=0.5, elapsed_s=5),
    }
    assert summarize(measurements) == FileCost(7, 1, 0.5, {"test_cases[3]": [3, 4]})


SPENDING = """
import pytest
from tests import costs

spent = [0]
costs._cpu_time = lambda: spent[0]

@pytest.fixture(scope="module", autouse=True)
def shared():
    spent[0] += 1
    yield
    spent[0] += 1

@pytest.mark.parametrize("seconds", [0, 0.1, 0.2, 2])
def test_spends(seconds):
    spent[0] += seconds
"""


@pytest.mark.integration
def test_recording_divides_shared_fixtures_among_tests_and_keeps_the_other_files(project):
    (project / "tests/test_new.py").write_text(SPENDING)
    passed(project, "--record-costs", "-n1", "tests/test_new.py")
    costs = json.loads((project / "tests/costs.json").read_text())
    assert costs.keys() == {"tests/test_it.py", "tests/test_new.py"}
    assert costs["tests/test_it.py"] == SAMPLE_COST
    assert costs["tests/test_new.py"]["simple_cpu_s"] == 1.8
    assert costs["tests/test_new.py"]["costly"].keys() == {"test_spends[2]"}


def test_files_with_processes_are_spread_among_those_that_compute():
    listed = {"real 1": 40, "real 2": 30, "real 3": 30, "pure 1": 20, "pure 2": 20}
    items = [
        SimpleNamespace(nodeid=file, get_closest_marker=lambda _, file=file: "real" in file)
        for file in ("unlisted", *sorted(listed))
    ]
    costs = {file: FileCost(cheap_s=seconds) for file, seconds in listed.items()}
    order = [item.nodeid for item in slowest_first(items, costs)]
    assert order == ["real 1", "pure 1", "real 2", "pure 2", "real 3", "unlisted"]


@pytest.mark.integration
def test_the_test_of_a_guarantee_cannot_be_a_campaign(project):
    marked = SAMPLE.replace("def test_promise", "@pytest.mark.campaign\ndef test_promise")
    (project / "tests/test_it.py").write_text(marked)
    ran = run_pytest("--tier=ci", root=project)
    assert ran.returncode
    assert "a guarantee names tests/test_it.py::test_promise" in ran.stderr


SEARCH = """
from pathlib import Path
from tests.seeds import find_seed

def test_search():
    tried, showing = [], Path("showing").read_text().split()
    find_seed(range(5), lambda seed: tried.append(seed) or str(seed) in showing)
    Path("tried").write_text(" ".join(map(str, tried)))
"""


@pytest.mark.integration
def test_seed_search_starts_with_the_recorded_seed_then_tries_others(project):
    def tried(showing, *options):
        (project / "showing").write_text(showing)
        ran = run_pytest("tests/test_search.py", *options, root=project)
        return ran.stdout if ran.returncode else (project / "tried").read_text()

    (project / "tests/test_search.py").write_text(SEARCH)
    assert tried("3", "--record-costs", "-n1") == "0 1 2 3"
    assert tried("1 3") == "3"
    assert tried("1") == "3 0 1"
    assert "none of 5 seeds shows the planted bug" in tried("7")


def defined_in(path: Path):
    """Return the names of the tests in a file, also if a later one hides an earlier one."""
    functions = (ast.FunctionDef, ast.AsyncFunctionDef)
    body = ast.parse(path.read_bytes()).body
    return [each.name for each in body if isinstance(each, functions) and each.name[:5] == "test_"]


@pytest.mark.timeout(300)
def test_a_complete_run_collects_every_test(request):
    pytest.importorskip("wagtail", reason="needs the environment of `make test-all`")
    option = request.config.option
    if option.no_skips and not (option.file_or_dir or option.lf):
        names = request.config.pluginmanager.get_plugin("tiers").collected
    else:
        listed = run_pytest("--collect-only", "--no-skips")
        assert listed.returncode == 0, listed.stdout[-3000:]
        names = listed.stdout.splitlines()
    collected = {name.partition("[")[0] for name in names}
    written = [
        f"{path.relative_to(HERE.parent)}::{name}"
        for path in HERE.rglob("*.py")
        if "golden" not in path.parts
        for name in defined_in(path)
    ]
    assert len(written) == len(set(written)) > 1000
    assert set(written) - collected == set()


def test_only_a_failed_test_keeps_its_folder(tmp_path):
    """Each member reserves 64 MiB, so the folders of a complete run would fill a disk."""
    (file := tmp_path / "test_it.py").write_text(
        "def test_passes(tmp_path): (tmp_path / 'passed').touch()\n"
        "def test_fails(tmp_path): (tmp_path / 'failed').touch(); assert False\n"
    )
    run_pytest("-c", "pyproject.toml", "--basetemp", tmp_path / "folders", file)
    assert {each.name for each in tmp_path.glob("folders/*/*")} == {"failed"}


@pytest.mark.parametrize(
    ("source", "passes"),
    [
        ("def test(): pytest.importorskip('no_such_package')", False),
        ("pytest.importorskip('no_such_package')", False),
        ("@pytest.mark.skipif(True, reason='needs etcd')\ndef test(): ...", False),
        ("def test(): pytest.skip('this machine has no IPv6')", True),
    ],
)
def test_only_what_the_machine_cannot_do_may_be_skipped(source, passes, tmp_path):
    create_project(tmp_path, f"import pytest\n{source}\n")
    ran = run_pytest("--no-skips", root=tmp_path)
    assert (ran.returncode == 0) is passes, ran.stdout
    assert ("skipped under --no-skips" in ran.stdout) is not passes
