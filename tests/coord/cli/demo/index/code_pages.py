"""Marks the tests that need the extra `demo`, which not every Python can have."""

from importlib.util import find_spec

import pytest

needs_detector = pytest.mark.skipif(not find_spec("chardetng_py"), reason="needs chardetng-py")
