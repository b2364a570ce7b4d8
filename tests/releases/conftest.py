"""The code of the previous release."""

import pytest

from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401
from tests.releases.shop_site import PREVIOUS_COMMIT, extract_previous


@pytest.fixture(scope="session")
def previous_release(tmp_path_factory):
    """Return a folder with its packages."""
    code = extract_previous(tmp_path_factory.mktemp("previous-release"))
    return code or pytest.skip(f"the history of this checkout lacks {PREVIOUS_COMMIT}")
