"""The rule for intermittent failures, which decides whether failed tests fail CI.

    pytest --failures FILE      # records failed tests in FILE, and leaves the verdict to:
    python -m tests.flaky FILE

A failed test that uses real processes, sockets or timers is rerun alone. If it passes three times
in a row, it is listed as flaky with its first traceback. Nothing is rerun, and the verdict is a
failure, if more than three tests failed, a deterministic test failed, or a test raised `Violation`.
"""

import asyncio
import functools
import json
import os
import re
import socket
import subprocess
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

import pytest

from tests.violations import Violation

FAILURES_MAX = 3
PASSES_NEEDED = 3
RERUN_TIMEOUT_S = 600
_REAL_OPERATIONS = (
    (subprocess.Popen, "__init__"),
    (os, "fork"),
    (socket.socket, "bind"),
    (socket.socket, "connect"),
    (socket.socket, "connect_ex"),
)


@dataclass
class Failure:
    """A failed test, and the interpreter whose environment it ran in."""

    test: str
    python: str
    traceback: str = ""
    is_deterministic: bool = False
    is_violation: bool = False


class FailureRecorder:
    """Observes what each test uses, and appends the failed tests to a file."""

    def __init__(self, file):
        self._file = file
        self._failures = {}
        self._is_deterministic = True
        self._patch = pytest.MonkeyPatch()

    def pytest_sessionstart(self):
        for owner, name in _REAL_OPERATIONS:
            self._observe(owner, name, lambda *_: True)
        self._observe(asyncio.BaseEventLoop, "call_at", _has_real_clock)

    def _observe(self, owner, name, is_real):
        operation = getattr(owner, name)

        @functools.wraps(operation)
        def observed(*args, **kwargs):
            if self._is_deterministic and is_real(*args):
                self._is_deterministic = False
            return operation(*args, **kwargs)

        self._patch.setattr(owner, name, observed)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        # The marker covers processes that a shared fixture started for an earlier test.
        self._is_deterministic = not item.get_closest_marker("integration")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        report.is_deterministic = self._is_deterministic
        report.is_violation = bool(call.excinfo) and _has_violation(call.excinfo.value)
        return report

    def pytest_runtest_logreport(self, report):
        if not report.failed:
            return
        failure = self._failures.setdefault(report.nodeid, Failure(report.nodeid, sys.executable))
        failure.traceback += f"{report.longreprtext}\n"
        # An import error or a crash of pytest's process has neither attribute.
        failure.is_deterministic |= getattr(report, "is_deterministic", True)
        failure.is_violation |= getattr(report, "is_violation", False)

    pytest_collectreport = pytest_runtest_logreport

    def pytest_sessionfinish(self, session):
        self._patch.undo()
        if hasattr(session.config, "workerinput"):
            return
        with self._file.open("a") as file:
            for failure in self._failures.values():
                file.write(json.dumps(asdict(failure)) + "\n")
        is_complete = session.exitstatus == pytest.ExitCode.TESTS_FAILED and not session.shouldfail
        if is_complete and self._failures:
            session.exitstatus = pytest.ExitCode.OK


def _has_real_clock(loop, *_):
    return type(loop).time is asyncio.BaseEventLoop.time


def _has_violation(error):
    """Search an exception, its group and its causes, so that a failed cleanup hides nothing."""
    pending = [error]
    seen = set()
    while pending:
        error = pending.pop()
        if error is None or id(error) in seen:
            continue
        seen.add(id(error))
        # A subprocess can only report it as a traceback, which the test then quotes.
        if isinstance(error, Violation) or re.search(r"\.\w*Violation: ", str(error)):
            return True
        pending += [error.__cause__, error.__context__, *getattr(error, "exceptions", ())]
    return False


def reasons_to_fail(failures):
    """Return why some failures fail CI; an empty list if all are flaky. This reruns tests."""
    reasons = []
    if len(failures) > FAILURES_MAX:
        reasons.append(f"{len(failures)} tests failed, and at most {FAILURES_MAX} may be flaky")
    for failure in failures:
        if failure.is_violation:
            reasons.append(f"{failure.test} found lost, repeated or wrong work")
        elif failure.is_deterministic:
            reasons.append(f"{failure.test} is deterministic, so it is not rerun")
    if reasons:
        return reasons
    for failure in failures:
        if all(_passes_alone(failure) for _ in range(PASSES_NEEDED)):
            _say(f"FLAKY {failure.test}")
        else:
            reasons.append(f"{failure.test} failed again when it ran alone")
    return reasons


def _passes_alone(failure):
    options = ["-q", "--no-skips", f"--timeout={RERUN_TIMEOUT_S}"]
    rerun = subprocess.run([failure.python, "-m", "pytest", *options, failure.test])
    return rerun.returncode == 0


def _say(text):
    print(text, flush=True)  # noqa: T201


def main(file):
    """Print the first traceback of each recorded failure and the verdict; return the exit code."""
    failures = [Failure(**json.loads(line)) for line in file.read_text().splitlines()]
    for failure in failures:
        _say(f"First failure of {failure.test}:\n{failure.traceback}")
    reasons = reasons_to_fail(failures)
    for reason in reasons:
        _say(f"FAILED {reason}")
    return 1 if reasons else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
