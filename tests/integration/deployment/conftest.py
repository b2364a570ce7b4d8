"""Machines with a real systemd and the guide's installation."""

import pytest

pytest.register_assert_rewrite("tests.integration.guide_reader")

from tests.integration.guide_reader import disk, reader  # noqa: E402, F401
