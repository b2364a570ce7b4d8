"""The code of earlier releases."""

import pytest

from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401
from tests.releases.shop_site import PREVIOUS_COMMIT, extract_previous


@pytest.fixture(scope="session")
def previous_release(tmp_path_factory):
    """Return a folder with its packages."""
    code = extract_previous(tmp_path_factory.mktemp("previous-release"))
    return code or pytest.skip(f"the history of this checkout lacks {PREVIOUS_COMMIT}")


@pytest.fixture(scope="session")
def release_0_12(tmp_path_factory):
    """Return a folder with its packages, for tests of what no later release can do or store."""
    code = extract_previous(tmp_path_factory.mktemp("release-0.12"), "388a96ce")
    return code or pytest.skip("the history of this checkout lacks 0.12.0")
