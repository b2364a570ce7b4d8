"""Run everything that a release must pass, and print one table.

Without names, this runs the parts that have not yet passed on this commit, so repeating the command
continues an interrupted check. A result of an earlier commit counts if no file that can affect its
part has changed since. If only pages and test modules have changed, the tests that have failed or
that they affect are repeated, and no others. Named parts run whole, in any case. A simulation gets
new seeds at each run, except that those of a failed or interrupted run are kept until they pass.

The exit code is 0 only if every part has passed for this commit. It is 1 if a part has failed, 2
if the check was refused, and 3 if a part was skipped, interrupted or has not run.
"""

import argparse
import contextlib
import fcntl
import json
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path

from affected_tests import HOUSE, PROSE, affected_tests

ROOT = Path(__file__).resolve().parent.parent
PASSED, FAILED, SKIPPED = "passed", "FAILED", "SKIPPED"
INTERRUPTED, NOT_RUN = "INTERRUPTED", "NOT RUN"
ROOT_USER = "root"
CLEAN_UP_S = 30
SEED_END = 10**9
# They would make a part check less, or ignore its failures.
NARROWING = (
    "MAKEFLAGS", "GNUMAKEFLAGS", "PYTEST_ADDOPTS", "SEEDS", "SECONDS", "DRILLS", "TESTS", "OPTIONS",
    "PASSED", "TIMES",
)  # fmt: skip


@dataclass(frozen=True)
class Part:
    """A command of the shell, and the programs (or ROOT_USER) that it cannot install itself."""

    name: str
    command: str
    needs: tuple[str, ...] = ()
    advice: str = ""
    unaffected_by: tuple[str, ...] = ()
    """Patterns of the paths that cannot change its result; `*` also matches a slash."""
    takes_tests: bool = False
    """Whether it ends with pytest's closing line, and takes the tests to run as arguments."""
    takes_seed: bool = False
    """Whether it takes `SEED=NUMBER` as an argument, and begins with that seed."""

    def is_affected_by(self, path: str) -> bool:
        """Whether a change of this file calls for a new run."""
        return not any(fnmatchcase(path, pattern) for pattern in self.unaffected_by)


@dataclass(frozen=True)
class Result:
    """What the last run of a part gave."""

    state: str = NOT_RUN
    seconds: int = 0
    note: str = ""
    failures: int = 0
    """Counts all runs since it had to begin anew, so a pass at the second try is seen as one."""
    commit: str = ""
    tests_left: list[str] | None = None
    """The files and folders of tests that have yet to pass; None stands for all."""
    failed_seed: int | None = None
    """The first seed of a run that has not passed, so that a lucky draw cannot hide a fault."""


class Refused(Exception):
    """A result would not be that of one commit."""


# Each of these takes at most about six minutes on two cores.
_SEEDS = {
    "sim": 1000, "sim-recipes": 120, "sim-jobs": 80, "sim-combinations": 1000, "sim-edits": 2000,
}  # fmt: skip
_WITHOUT_SEEDS = ("sim-costs", "drill-costs", "chaos")
_OUTSIDE_THE_PACKAGE = (*PROSE, "benchmarks/*", "deploy/*", "docs/*", "examples/*", "tests/*")


def _simulation(target: str, variables: str = "") -> Part:
    return Part(
        target,
        f"make {target} {variables}",
        unaffected_by=_OUTSIDE_THE_PACKAGE,
        takes_seed=target not in _WITHOUT_SEEDS,
    )


# The short ones come first.
PARTS = (
    Part("install-wheel", "make wheel && .ci/install wheel"),
    Part("install-git", ".ci/install git"),
    *map(_simulation, ("sim-costs", "chaos", "chaos-jobs", "drill-jobs", "drill-costs")),
    *(_simulation(name, f"SEEDS={seeds}") for name, seeds in _SEEDS.items()),
    Part("ci", ".ci/run", takes_tests=True),
    Part("campaigns", "make examples test-campaigns", unaffected_by=PROSE),
    Part("week", "make test-week", ("cc",), "see Debian's gcc", unaffected_by=PROSE),
    Part(
        "test-chart",
        ".ci/programs && PYTEST_ADDOPTS=--no-skips make test-chart",
        (
            *(ROOT_USER, "ip", "unshare", "buildah", "mmdebstrap", "kubectl"),
            *("kube-apiserver", "kube-controller-manager", "kube-scheduler"),
        ),
        "see Debian's iproute2, buildah and mmdebstrap, and conda-forge's kubernetes-server and "
        "kubernetes-client",
        unaffected_by=(*PROSE, "tests/*/test_*.py"),  # its test modules also run in ci
    ),
)


class Check:
    """The results of one commit, which are kept below build/release-check."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.commit = _clean_commit(root)
        self.folder = root / "build" / "release-check" / self.commit

    def result(self, part: Part) -> Result:
        """Return what `part` last gave in this commit's history, unless a change outdates it."""
        for commit in _git(self._root, "rev-list", "--topo-order", self.commit).split():
            file = self.folder.parent / commit / f"{part.name}.json"
            if file.exists():
                break
        else:
            return Result()
        changed = _git(self._root, "diff", "--name-only", "--no-renames", "-z", commit, self.commit)
        last = replace(Result(**json.loads(file.read_text())), commit=commit)
        for path in (paths := list(filter(None, changed.split("\0")))):
            if part.is_affected_by(path):
                note = f"{path} has changed since {commit[:8]}"
                if last.tests_left is None or (more := affected_tests(self._root, paths)) is None:
                    return Result(note=note, failed_seed=last.failed_seed)
                left = sorted({*last.tests_left, *more})
                return Result(note=note, failures=last.failures, tests_left=left)
        return last

    @contextlib.contextmanager
    def alone(self) -> Iterator[None]:
        """Keep other checks out of this checkout, whose environments they would share."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder.parent / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused("another check is running in this checkout") from None
            yield

    def run(self, part: Part, *, whole: bool) -> None:
        """Run `part`, and record its result if the tree has stayed as it was."""
        last = self.result(part)
        before = Result(failures=last.failures, tests_left=None if whole else last.tests_left)
        before = replace(before, failed_seed=last.failed_seed)
        left = [] if before.tests_left is None else sorted({HOUSE, *before.tests_left})
        tests = [path for path in left if path == HOUSE or (self._root / path).exists()]
        if missing := [need for need in part.needs if not _has(need)]:
            note = f"needs {', '.join(missing)}; {part.advice}"
            self._record(part, replace(before, state=SKIPPED, note=note))
            return
        log = self.folder / f"{part.name}.log"
        seed = (last.failed_seed or random.randrange(1, SEED_END)) if part.takes_seed else None
        drawn = [f"SEED={seed}"] if seed else []
        what = " ".join(["running", *drawn])
        _say(f"{part.name}: {what}, with its output in {log.relative_to(self._root)}")
        self._record(part, replace(before, state=INTERRUPTED, failed_seed=seed))  # also if killed
        started = time.monotonic()
        code = _shell(f"{part.command} {shlex.join(tests + drawn)}", self._root, log)
        seconds = round(time.monotonic() - started)
        if _clean_commit(self._root) != self.commit:
            raise Refused(f"the commit changed while {part.name} ran")
        output = log.read_text(errors="replace")
        if code:
            note = f"exit code {code}; see {log.relative_to(self._root)}"
            result = replace(before, state=FAILED, note=note, failures=before.failures + 1)
        else:
            note = "only the tests that were left" if tests else _skips_in(output)
            result = replace(before, state=PASSED, note=note)
        note = "; ".join(filter(None, [*drawn, result.note]))
        result = replace(result, note=note, failed_seed=seed if code else None)
        if part.takes_tests and _have_all_run(output):
            failed = re.findall(r"^(?:FAILED|ERROR) (tests/[^\s:]+)", output, re.MULTILINE)
            result = replace(result, tests_left=sorted(set(failed)))
        self._record(part, replace(result, seconds=seconds))

    def _record(self, part: Part, result: Result) -> None:
        draft = self.folder / f"{part.name}.draft"
        draft.write_text(json.dumps(asdict(result)))
        draft.replace(draft.with_suffix(".json"))
        if result.state != INTERRUPTED:
            _say(f"{part.name}: {result.state}")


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


def _shell(command: str, root: Path, log: Path) -> int:
    """Run `command`; at an interruption, let it stop its servers before it is killed."""
    environment = {name: value for name, value in os.environ.items() if name not in NARROWING}
    with log.open("w") as output:
        process = subprocess.Popen(
            command, shell=True, cwd=root, env=environment, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=output, stderr=output,
        )  # fmt: skip
    try:
        return process.wait()
    except KeyboardInterrupt:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired, KeyboardInterrupt):
                process.wait(CLEAN_UP_S)
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        raise


def _have_all_run(output: str) -> bool:
    """Whether pytest has come to its end, so that each test that it does not name has passed."""
    has_stopped = re.search(r"^!{5}|^INTERNALERROR|maximum crashed workers", output, re.MULTILINE)
    return not has_stopped and " passed" in output.rstrip().rpartition("\n")[2]


def _skips_in(output: str) -> str:
    """Count the tests that --no-skips has let pass in the last run, as those that need root."""
    counts = re.findall(r"\d+ passed(?:, (\d+) skipped)?", output)
    return f"tests that this machine cannot run: {counts[-1]}" if counts and counts[-1] else ""


def _table(commit: str, results: dict[str, Result]) -> str:
    rows = [f"{'part':<18}{'result':<13}{'time':>8}  {'ran at':<8}  note"]
    for name, result in results.items():
        took = f"{result.seconds // 60}:{result.seconds % 60:02}"
        notes = [result.note]
        if result.failures and result.state != FAILED:
            notes.append(f"earlier failures: {result.failures}")
        shown = took if result.state in (PASSED, FAILED) else ""
        note = "; ".join(filter(None, notes))
        rows.append(f"{name:<18}{result.state:<13}{shown:>8}  {result.commit[:8]:<8}  {note}")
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
    parser.add_argument("--table", action="store_true", help="run nothing; only print the table")
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.parts if name not in named]:
        parser.error(f"no part is called {unknown[0]}; there are {', '.join(named)}")
    try:
        check = Check(root)
        left = [part for part in parts if check.result(part).state != PASSED]
        if not options.table:
            with check.alone(), contextlib.suppress(KeyboardInterrupt):
                for part in [named[name] for name in options.parts] or left:
                    check.run(part, whole=bool(options.parts))
    except Refused as refusal:
        _say(str(refusal))
        return 2
    results = {part.name: check.result(part) for part in parts}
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
