"""Run everything that a release must pass, and print one table.

A release needs one run in which every part passes. Naming parts runs only those, which helps while
you fix a failure. The simulators run for a fixed time at the lowest priority, concurrently with the
drills, which mostly wait. Their seeds follow from the commit, so a second run repeats them.

The exit code is 0 only if every part has passed. It is 1 if a part has failed, 2 if the check was
refused, and 3 if a part was skipped or has not run to its end.
"""

import argparse
import contextlib
import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PASSED, FAILED, SKIPPED, NOT_RUN = "passed", "FAILED", "SKIPPED", "NOT RUN"
ROOT_USER = "root"
CLEAN_UP_S = 30
POLL_S = 0.2
# Linux may divide the processors among sessions first, and each part has a session of its own.
LOWEST_PRIORITY = "{ echo 19 >/proc/self/autogroup; } 2>/dev/null; renice -n 19 -p $$ >/dev/null; "
# They would make a part check less, or ignore its failures.
NARROWING = (
    "MAKEFLAGS", "GNUMAKEFLAGS", "PYTEST_ADDOPTS", "SEEDS", "SECONDS", "DRILLS", "TESTS", "OPTIONS",
    "FAILURES", "SEARCH_SECONDS",
)  # fmt: skip


@dataclass(frozen=True)
class Part:
    """A command of the shell, in which `{seed}` stands for the commit's first seed."""

    name: str
    command: str
    needs: tuple[str, ...] = ()
    """The programs that it cannot install itself, or ROOT_USER."""
    advice: str = ""
    is_drill: bool = False
    is_simulator: bool = False


@dataclass(frozen=True)
class Result:
    """What a part gave."""

    state: str = NOT_RUN
    seconds: int = 0
    note: str = ""


class Refused(Exception):
    """A result would not be that of one commit."""


def _simulator(target: str, seconds: int) -> Part:
    command = f"make {target} SEED={{seed}} SEEDS=1 SEARCH_SECONDS={seconds}"
    return Part(target, command, is_simulator=True)


# The short ones come first.
PARTS = (
    Part("install-wheel", ".ci/install wheel"),
    Part("install-git", ".ci/install git"),
    Part("sim-costs", "make sim-costs"),
    Part("macos", "make test-macos types-macos"),
    Part("drill-costs", "make drill-costs"),
    Part("previous", "make test-previous"),
    Part("tests", ".ci/run tests"),
    Part("chaos", "make chaos", is_drill=True),
    Part("chaos-jobs", "make chaos-jobs SEED={seed}", is_drill=True),
    Part("drill-jobs", "make drill-jobs SEED={seed}", is_drill=True),
    Part(
        "test-chart",
        ".ci/programs && make test-chart",
        (
            *(ROOT_USER, "ip", "unshare", "buildah", "mmdebstrap", "kubectl"),
            *("kube-apiserver", "kube-controller-manager", "kube-scheduler"),
        ),
        "see Debian's iproute2, buildah and mmdebstrap, and conda-forge's kubernetes-server and "
        "kubernetes-client",
        is_drill=True,
    ),
    _simulator("sim", 300),
    _simulator("sim-recipes", 180),
    _simulator("sim-jobs", 300),
    _simulator("sim-combinations", 360),
    _simulator("sim-stories", 40),  # for each of nine
    _simulator("sim-edits", 60),
)


class Check:
    """One run for the commit that is checked out. Its logs are in build/release-check."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._logs = root / "build" / "release-check"
        self._stop = threading.Event()
        self.commit = _clean_commit(root)
        self.results: dict[Part, Result] = {}

    @contextlib.contextmanager
    def alone(self) -> Iterator[None]:
        """Keep other checks out of this checkout, whose environments they would share."""
        self._logs.mkdir(parents=True, exist_ok=True)
        with (self._logs / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused("another check is running in this checkout") from None
            yield

    def run_all(self, parts: Sequence[Part]) -> None:
        """Run the parts that need the machine for themselves, then the drills and simulators."""
        for part in parts:
            if not (part.is_drill or part.is_simulator):
                self._run(part)
        with ThreadPoolExecutor(1) as background:
            try:
                runs = [background.submit(self._run, part) for part in parts if part.is_simulator]
                for part in parts:
                    if part.is_drill:
                        self._run(part)
                for each in runs:
                    each.result()
            finally:
                self._stop.set()
                background.shutdown(cancel_futures=True)

    def _run(self, part: Part) -> None:
        if missing := [need for need in part.needs if not _has(need)]:
            self.results[part] = Result(SKIPPED, note=f"needs {', '.join(missing)}; {part.advice}")
            return
        log = self._logs / f"{part.name}.log"
        command = part.command.replace("{seed}", str(int(self.commit[:7], 16)))
        _say(f"{part.name}: running `{command}`, with its output in {log.relative_to(self._root)}")
        started = time.monotonic()
        priority = LOWEST_PRIORITY if part.is_simulator else ""
        code = _shell(priority + command, self._root, log, self._stop)
        if _clean_commit(self._root) != self.commit:
            raise Refused(f"the commit changed while {part.name} ran")
        note = "; ".join(_remarks_on(log.read_text(errors="replace")))
        state = FAILED if code else PASSED
        self.results[part] = Result(state, round(time.monotonic() - started), note)
        _say(f"{part.name}: {state}")


def _remarks_on(output: str) -> Iterator[str]:
    """Say how far a simulator came, and which seeds and tests need attention."""
    if seeds := re.findall(r"^(\d+) seeds in ", output, re.MULTILINE):
        yield f"{sum(map(int, seeds))} seeds ran"
    yield from re.findall(r"^(seed \d+ FAILED|FLAKY .*)", output, re.MULTILINE)
    # Only the last run has --no-skips, which accepts no other reason for a skip.
    skipped = re.findall(r"\d+ passed(?:, (\d+) skipped)?", output)
    if skipped and skipped[-1]:
        yield f"tests that this machine cannot run: {skipped[-1]}"


def _git(root: Path, *words: str) -> str:
    done = subprocess.run(["git", *words], cwd=root, capture_output=True, text=True)
    if done.returncode:
        raise Refused(f"this needs a git checkout: {done.stderr.strip()}")
    return done.stdout.rstrip()


def _clean_commit(root: Path) -> str:
    """Return the commit that is checked out, unless a file differs from it."""
    if changes := _git(root, "status", "--porcelain", "--untracked-files=normal"):
        raise Refused(f"results count only for a clean tree; commit or remove these:\n{changes}")
    return _git(root, "rev-parse", "HEAD")


def _has(need: str) -> bool:
    return os.geteuid() == 0 if need == ROOT_USER else shutil.which(need) is not None


def _shell(command: str, root: Path, log: Path, stop: threading.Event) -> int:
    """Run `command`; at an interruption, let it stop its servers before it is killed."""
    environment = {name: value for name, value in os.environ.items() if name not in NARROWING}
    with log.open("w") as output:
        process = subprocess.Popen(
            command, shell=True, cwd=root, env=environment, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=output, stderr=output,
        )  # fmt: skip
    try:
        while not stop.is_set():  # only the main thread receives signals
            with contextlib.suppress(subprocess.TimeoutExpired):
                return process.wait(POLL_S)
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired, KeyboardInterrupt):
                process.wait(CLEAN_UP_S)
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        raise


def _table(commit: str, results: dict[Part, Result]) -> str:
    rows = [f"{'part':<18}{'result':<9}{'time':>8}  note"]
    for part, result in results.items():
        took = f"{result.seconds // 60}:{result.seconds % 60:02}"
        shown = took if result.state in (PASSED, FAILED) else ""
        rows.append(f"{part.name:<18}{result.state:<9}{shown:>8}  {result.note}")
    passed = sum(result.state == PASSED for result in results.values())
    verdict = "ready for release" if passed == len(results) else "NOT ready for release"
    rows += ["", f"{passed} of {len(results)} parts have passed for {commit[:8]}: {verdict}"]
    return "\n".join(row.rstrip() for row in rows)


def _say(text: str) -> None:
    sys.stderr.write(f"release-check: {text}\n")


def main(arguments: Sequence[str], parts: Sequence[Part] = PARTS, root: Path = ROOT) -> int:
    """Return the exit code."""
    named = {part.name: part for part in parts}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(named)}")
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.parts if name not in named]:
        parser.error(f"no part is called {unknown[0]}; there are {', '.join(named)}")
    started = time.monotonic()
    try:
        check = Check(root)
        with check.alone(), contextlib.suppress(KeyboardInterrupt):
            check.run_all([named[name] for name in options.parts] or parts)
    except Refused as refusal:
        _say(str(refusal))
        return 2
    _say(f"took {(time.monotonic() - started) / 60:.0f} minutes")
    results = {part: check.results.get(part, Result()) for part in parts}
    sys.stdout.write(_table(check.commit, results) + "\n")
    states = {result.state for result in results.values()}
    return 0 if states == {PASSED} else 1 if FAILED in states else 3


def hear_stops() -> None:
    """Treat every request to stop like Ctrl-C. The parts inherit no ignored SIGINT then."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # as under nohup
        signal.signal(signal.SIGHUP, signal.default_int_handler)


if __name__ == "__main__":
    hear_stops()
    sys.exit(main(sys.argv[1:]))
