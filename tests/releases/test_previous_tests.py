"""The previous release's tests notice changed behaviour, whatever today's tests expect."""

import shutil
from pathlib import Path

import pytest

from tests.releases import previous_tests
from tests.releases.previous_tests import find_problems, find_unchanged, read_listed
from tests.releases.shop_site import ROOT


def test_only_listed_tests_may_fail_and_they_must():
    results = {"a[1]": False, "a[2]": True, "b[1]": False, "b[2]": False, "c": True, "d": True}
    assert find_problems(results, {"a", "b[1]", "c", "not run"}) == [
        "fails, and is not listed: b[2]",
        "passes, but is listed: c",
    ]


def test_a_file_is_left_to_ci_only_if_all_that_it_uses_is_unchanged(tmp_path):
    same = {
        "a/test_same.py": "from tests.a import stable",
        "a/stable.py": "",
        "a/test_user.py": "from tests.a import between",
        "a/between.py": "APP = 'some_app:app'",
        "a/test_data.py": 'ROOT / "golden"',
        "b/c/test_fixture.py": "",
    }
    edited = ("a/test_edited.py", "a/some_app.py", "b/conftest.py")
    for release in ("old", "new"):
        files = same | dict.fromkeys(edited, release) | {f"a/test_only_{release}.py": ""}
        for name, text in files.items():
            (file := tmp_path / release / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
    assert find_unchanged(tmp_path / "old", tmp_path / "new") == [Path("tests/a/test_same.py")]


@pytest.mark.integration
@pytest.mark.usefixtures("previous_release")  # needs the git history
@pytest.mark.parametrize("is_planted", [False, True])
def test_a_changed_default_is_noticed(tmp_path, is_planted):
    code = tmp_path / "code"
    for name in previous_tests.PACKAGES:
        shutil.copytree(ROOT / name, code / name, symlinks=True)
    if is_planted:
        with (code / "workers/schedules/edits/send_once.py").open("a") as module:
            module.write("sends_once_by_default = lambda old, new: False\n")
    folder = tmp_path / "run"
    folder.mkdir()
    arguments = ["tests/workers/schedules/edits/test_retries.py", "-k", "moved_to_a_later_hour"]
    results = previous_tests.run(code, folder, arguments)
    assert results
    assert bool(find_problems(results, read_listed())) == is_planted
