"""Runs the tests of the previous release against the code of this checkout.

    python -m tests.releases.previous_tests [PYTEST OPTIONS] [TEST PATHS]

The tests get only the edits in `changed_tests.toml`. The run fails if a test fails that is not
listed there, or if a listed test passes. A file that this checkout still has unchanged, together
with its helpers, runs only if you name it, because the release check runs it anyway.
This file is also the pytest plugin of that run, in which `tests` is the previous release's package.
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections import defaultdict
from pathlib import Path

TESTS_COMMIT = "c4a842b91"
"""The source of the tests: the previous release, or a later commit with the same behaviour.

The tests use internal names, so after a large renaming or cleanup they come from its last commit.
"""
PACKAGES = ("coord", "recipes", "simulation", "transport", "workers")
TEST_PATHS = ("tests/workers", "tests/coord/cli/jobs", "tests/docs/test_snippets.py")
CHANGED = Path(__file__).with_name("changed_tests.toml")
REASONS = ("internal name", "message", "upgrade step")
MARKERS = "not (campaign or foreign or long)"
RESULTS = "results.json"
DATA_FOLDER = re.compile(r'["/](docs|examples|golden)["/]')


def pytest_terminal_summary(terminalreporter, config):
    if not hasattr(config, "workerinput"):
        results = {
            report.nodeid: outcome == "passed"
            for outcome in ("passed", "failed", "error")
            for report in terminalreporter.stats.get(outcome, ())
        }
        (config.rootpath / RESULTS).write_text(json.dumps(results))


def read_entries(kind):
    return tomllib.loads(CHANGED.read_text()).get(kind, [])


def read_listed():
    changes = read_entries("change")
    for change in changes:
        assert change["reason"] in REASONS, change
        assert change["detail"], change
    return {test for change in changes for test in change["tests"]}


def apply_edits(folder):
    for edit in read_entries("edit"):
        for name in edit["files"]:
            original = text = (folder / name).read_text()
            for pattern, replacement in edit["replace"]:
                text = re.sub(pattern, replacement, text)
            assert text != original, f"{name} is not changed by this edit: {edit['detail']}"
            (folder / name).write_text(text)


def find_problems(results, listed):
    """Compare whether each test passed with the list, which names single cases or functions."""
    outcomes = defaultdict(list)
    for test, has_passed in sorted(results.items()):
        function = test.partition("[")[0]
        outcomes[function if function in listed else test].append(has_passed)
    return [
        f"{'passes, but is listed' if test in listed else 'fails, and is not listed'}: {test}"
        for test, cases in outcomes.items()
        if all(cases) == (test in listed)
    ]


def find_unchanged(folder, checkout):
    """Return the test files of `folder` that check the same as their copies in `checkout`.

    A file counts as changed if it names a changed module, or a folder with data. The modules
    directly in tests/ are ignored, because they only run tests and have no expectations.
    """
    named = {}
    changed = set()
    for file in folder.glob("tests/*/**/*.py"):
        path = file.relative_to(folder)
        if "golden" not in path.parts:
            named[path] = _modules_named_in(text := file.read_text())
            copy = checkout / path
            if not copy.is_file() or copy.read_text() != text or DATA_FOLDER.search(text):
                changed.add(path)
    while True:
        names = {".".join(path.with_suffix("").parts) for path in changed}
        # Worker processes import an application by its short name.
        names |= {path.stem for path in changed if "_" in path.stem.strip("_")}
        folders = {path.parent for path in changed if path.stem == "conftest"}
        users = {path for path in named if named[path] & names or folders & set(path.parents)}
        if users <= changed:
            return sorted(path for path in named.keys() - changed if path.match("test_*.py"))
        changed |= users


def _modules_named_in(text):
    """Return all words and dotted names, and the full names of what is imported from a package."""
    imported = {
        f"{package}.{name}"
        for package, names in re.findall(r"from (tests\S*) import (\([^)]*|.*)", text)
        for name in re.findall(r"\w+", names)
    }
    return {*re.findall(r"\w+", text), *re.findall(r"\w[\w.]*", text), *imported}


def run(code, folder, arguments):
    """Run the tests in an empty folder, on the packages in `code`; return whether each passed."""
    from tests.releases.shop_site import ROOT

    command = ["git", "archive", TESTS_COMMIT, *(f":!{name}" for name in PACKAGES)]
    subprocess.run(
        ["tar", "-x", "-C", folder], input=subprocess.check_output(command, cwd=ROOT), check=True
    )
    apply_edits(folder)
    for name in PACKAGES:
        (folder / name).symlink_to(code / name)
    shutil.copy(__file__, folder)
    options = ["-p", Path(__file__).stem, "-m", MARKERS, "-o", f"testpaths={' '.join(TEST_PATHS)}"]
    options += ["--continue-on-collection-errors", "--tb=short", "--show-capture=no"]
    options += [f"--ignore={path}" for path in find_unchanged(folder, ROOT)]
    finished = subprocess.run([sys.executable, "-m", "pytest", *options, *arguments], cwd=folder)
    if finished.returncode != 1:  # which only means that tests have failed
        finished.check_returncode()
    return json.loads((folder / RESULTS).read_text())


if __name__ == "__main__":
    listed = read_listed()
    with tempfile.TemporaryDirectory() as scratch:
        results = run(Path(__file__).resolve().parents[2], Path(scratch), sys.argv[1:])
    if problems := find_problems(results, listed):
        sys.exit("\n".join([*problems, f"Fix the code, or update {CHANGED}."]))
    print(f"Every failure above is listed in {CHANGED.name}.")  # noqa: T201
