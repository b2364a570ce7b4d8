"""The previous release's tests notice changed behaviour, whatever today's tests expect."""

import shutil

import pytest

from tests.releases import previous_tests
from tests.releases.previous_tests import find_problems, read_listed
from tests.releases.shop_site import ROOT


def test_only_listed_tests_may_fail_and_they_must():
    results = {"a[1]": False, "a[2]": True, "b[1]": False, "b[2]": False, "c": True, "d": True}
    assert find_problems(results, {"a", "b[1]", "c", "not run"}) == [
        "fails, and is not listed: b[2]",
        "passes, but is listed: c",
    ]


@pytest.mark.long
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
