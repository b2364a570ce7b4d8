"""Every test belongs to a tier, and a complete run cannot skip one in silence."""

import ast
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.costs import costly_first
from tests.house.sample_project import create_project, run_pytest
from tests.tiers import HERE, has_quick_tests

SAMPLE = """
import pytest

pytestmark = pytest.mark.quick

def test_plain(): ...
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.campaign)])
def test_seeds(seed): ...
@pytest.mark.long
def test_long(): ...
@pytest.mark.foreign
def test_foreign(): ...
@pytest.mark.integration
def test_promise(): ...
"""
PROPERTY = """
from hypothesis import given, strategies

@given(strategies.none())
def test_property(value): ...
"""
SLOW_REPORTS = """
import pytest

@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item, call):
    call.duration = 10 if item.name == "test_long" else 0
"""


@pytest.fixture
def project(tmp_path):
    """A project with these plugins, a few tests, their costs and one guarantee."""
    create_project(tmp_path, SAMPLE)
    (tmp_path / "tests/test_slow.py").write_text("def test_slow(): ...")
    costs = {"tests/test_it.py": 500, "tests/test_slow.py": 900, "tests/test_deleted.py": 60}
    (tmp_path / "tests/costs.json").write_text(json.dumps(costs))
    return tmp_path


def passed(project, *arguments):
    ran = run_pytest("-rp", *arguments, root=project)
    assert ran.returncode == 0, ran.stdout
    return [line.partition("::")[2] for line in ran.stdout.splitlines() if line[:6] == "PASSED"]


@pytest.mark.integration
def test_markers_alone_select_the_quick_tests_and_other_files_are_not_imported(project):
    (project / "tests/test_unmarked.py").write_text("raise ImportError")
    (project / "tests/test_it.py").write_text(SAMPLE + PROPERTY)
    assert sorted(passed(project, "--quick")) == ["test_plain", "test_seeds[0]"]


@pytest.mark.integration
def test_the_quick_tests_do_not_search_the_built_site(project):
    (project / "build/site/examples/test_shop.py").mkdir(parents=True)
    assert sorted(passed(project, "--quick")) == ["test_plain", "test_seeds[0]"]


def test_every_package_has_quick_tests():
    folders = [HERE / "recipes", HERE / "transport", *HERE.glob("coord/*"), *HERE.glob("workers/*")]
    tested = [folder for folder in folders if any(folder.rglob("test_*.py"))]
    assert [folder for folder in tested if not has_quick_tests(folder)] == []


@pytest.mark.integration
def test_a_complete_run_begins_with_costly_files_and_can_record_costs(project):
    (project / "tests/test_cheap.py").write_text("def test_cheap(): ...")
    (project / "tests/conftest.py").write_text(SLOW_REPORTS)
    ran = passed(project, "--record-costs", "-n1", "-m", "not campaign", "--passed=passed")
    assert (len(ran), ran[0], ran[-1]) == (7, "test_slow", "test_cheap")
    assert json.loads((project / "tests/costs.json").read_text()) == {"tests/test_it.py": 30}
    listed = (project / "build/test-costs.tsv").read_text()
    assert "\t30.00\ttests/test_it.py::test_long\n" in listed


@pytest.mark.integration
def test_campaigns_have_costs_and_an_order_of_their_own(project):
    slow = "import pytest\n@pytest.mark.campaign\ndef test_long(): ..."
    (project / "tests/test_cheap.py").write_text(slow)
    (project / "tests/conftest.py").write_text(SLOW_REPORTS)
    passed(project, "--record-costs", "-m", "campaign")
    assert json.loads((project / "tests/costs.json").read_text()) == {
        "tests/test_cheap.py::campaigns": 30,
        "tests/test_it.py": 500,
        "tests/test_slow.py": 900,
    }
    assert passed(project, "-n1", "-m", "campaign") == ["test_long", "test_seeds[1]"]


def test_files_with_processes_are_spread_among_those_that_compute(monkeypatch):
    listed = {"real 1": 40, "real 2": 30, "real 3": 30, "pure 1": 20, "pure 2": 20}
    monkeypatch.setattr("tests.costs.read_costs", lambda: listed)
    items = [
        SimpleNamespace(nodeid=file, get_closest_marker=lambda _, file=file: "real" in file)
        for file in ("unlisted", *sorted(listed))
    ]
    order = [item.nodeid for item in costly_first(items)]
    assert order == ["real 1", "pure 1", "real 2", "pure 2", "real 3", "unlisted"]


CAMPAIGN = """
import pytest
from tests.tiers import sampled

pytestmark = pytest.mark.quick

@pytest.mark.parametrize("seed", sampled(range(12)))
def test_seeds(seed): ...
def test_plain(): ...
def test_needs_an_extra(request):
    if request.config.option.quick:
        pytest.skip("needs an extra")
@pytest.mark.long
def test_long(): ...
"""


@pytest.mark.integration
def test_the_quick_tests_the_rest_of_ci_and_the_campaigns_run_each_test_once(project):
    (project / "tests/test_new.py").write_text(CAMPAIGN)
    shared = ("tests/test_new.py", "--passed=passed")
    quick = passed(project, *shared, "--quick", "-n1")
    assert sorted(quick) == ["test_plain", "test_seeds[0]", "test_seeds[10]"]
    rest = passed(project, *shared, "-m", "not campaign")
    assert sorted(rest) == ["test_long", "test_needs_an_extra"]
    assert len(passed(project, "tests/test_new.py", "-m", "campaign")) == 10


SEARCHES = """
import pytest

pytestmark = pytest.mark.campaign

@pytest.mark.parametrize("seed", range(11))
def test_search(seed, request):
    assert seed != 7 or request.config.option.search_seconds
@pytest.mark.parametrize("case", range(2))
def test_story(case): ...
"""


@pytest.mark.integration
def test_a_search_ends_with_its_time_but_repeats_the_case_that_failed(project):
    (project / "tests/test_it.py").write_text(SEARCHES)
    assert run_pytest("tests/test_it.py", root=project).returncode
    ran = passed(project, "tests/test_it.py", "--search-seconds=1e-9", "--no-skips", "-n1")
    assert ran == ["test_search[0]", "test_search[7]", "test_story[0]", "test_story[1]"]


@pytest.mark.integration
@pytest.mark.parametrize("marker", ["campaign", "extended"])
def test_the_test_of_a_guarantee_cannot_wait_for_a_release(project, marker):
    marked = SAMPLE.replace("def test_promise", f"@pytest.mark.{marker}\ndef test_promise")
    (project / "tests/test_it.py").write_text(marked)
    ran = run_pytest("-m", f"not {marker}", root=project)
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


@pytest.mark.long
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
