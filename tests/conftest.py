"""What holds for all tests.

Hypothesis searches briefly and always alike by default; under `make fuzz`, long and at random. No
deadline per example: a loaded machine is not a bug.
"""

import functools
import gc
import os
import signal
import sys
import tempfile
from collections.abc import Iterator

import pytest
import structlog
from hypothesis import settings
from hypothesis.internal.entropy import deterministic_PRNG

from coord.auth import scram
from coord.process import under_test
from coord.transport.zmtp import raise_file_limit

if sys.platform == "darwin":
    raise_file_limit()  # from 256

# In a shell's background, INT is ignored, and the programs that tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Most tests of coord make jobs fail on purpose. Those of the manual restore the default.
under_test.checks_failures = False

# Thousands of collected tests make each full collection slow.
gc.set_threshold(50_000, 20, 20)

settings.register_profile("short", deadline=None, derandomize=True)
settings.register_profile("fuzz", deadline=None, max_examples=3000)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "short"))


def pytest_configure(config: pytest.Config) -> None:
    """Keep all tests, their imports and their processes away from the user's own embedded store.

    Setting COORD_HOME would not be enough, because some tests remove all of coord's variables.
    """
    data_home = tempfile.TemporaryDirectory(prefix="coord-tests-", ignore_cleanup_errors=True)
    config.add_cleanup(data_home.cleanup)
    # A program may use a store that exists, whether or not the tests run in a terminal.
    for folder in ("coord", "coord/data"):
        os.mkdir(os.path.join(data_home.name, folder), 0o700)
    os.environ["XDG_DATA_HOME"] = data_home.name
    os.environ.pop("COORD_HOME", None)


@pytest.fixture(autouse=True)
def default_log_configuration() -> None:
    """Workers and beat configure structlog for the whole process; no test inherits that."""
    structlog.reset_defaults()


@pytest.fixture(autouse=True, scope="session")
def frozen_imports() -> Iterator[None]:
    """Hide the collected tests and their imports from the garbage collector, and nothing else.

    They would add a second to each full collection. Commands freeze all objects when they start,
    which would hide those of tests from the searches for leaks.
    """
    gc.unfreeze()
    with deterministic_PRNG():  # at its first use, Hypothesis must see who refers to its generator
        gc.freeze()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gc, "freeze", lambda: None)
        yield


@pytest.fixture(autouse=True, scope="module")
def cheap_password_hashes() -> Iterator[None]:
    """Store passwords with few iterations, because every login repeats them."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scram, "ITERATIONS", scram.ITERATIONS_MIN)
        yield


@pytest.fixture
def monkeypatch(monkeypatch: pytest.MonkeyPatch) -> Iterator[pytest.MonkeyPatch]:
    """A cache must neither hide a patch, nor keep its results for later tests."""
    _clear_caches()
    yield monkeypatch
    monkeypatch.undo()  # a patch may hide a cache from the search
    _clear_caches()


def _clear_caches() -> None:
    for cache in _bounded_caches(tuple(sys.modules)):
        cache.cache_clear()


@functools.lru_cache(1)  # the search takes longer than most tests
def _bounded_caches(modules):
    """Unbounded ones hold classes and other objects that must exist once."""
    return {
        value
        for name in modules
        if name.startswith("coord.") and (module := sys.modules.get(name))
        for value in list(vars(module).values())
        if type(value) is functools._lru_cache_wrapper and value.cache_info().maxsize
    }


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    """Tests run in random order, and `-q` hides the header that names the seed."""
    seed = terminalreporter.config.getoption("randomly_seed", None)
    if exitstatus and seed is not None:
        terminalreporter.write_line(f"To repeat this order: PYTEST_ADDOPTS=--randomly-seed={seed}")
