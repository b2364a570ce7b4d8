"""Run everything that a release must pass, and print one table.

Without names, this runs the parts that have not yet passed, so repeating the command continues an
interrupted check. Named parts always run in full.

The installations and CI must pass on the final commit. Every other result counts until the next
feature, which is a commit that changes the package and has no `Fixes:` trailer. After a fix, a
simulation repeats the seeds that failed, and searches with new seeds for a tenth of its time.

Each part has a time budget for two cores, and the table shows where it was exceeded. The simulators
run at the lowest priority, concurrently with the drills, which mostly wait.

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
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PASSED, FAILED, SKIPPED = "passed", "FAILED", "SKIPPED"
INTERRUPTED, NOT_RUN = "INTERRUPTED", "NOT RUN"
ROOT_USER = "root"
BUDGET_MINUTES = 90
CLEAN_UP_S = 30
POLL_S = 0.2
SEED_END = 10**9
PACKAGE = ("coord", "recipes", "simulation", "transport", "workers")
CORE = ("coord/raft", "coord/wal", "coord/store", "coord/node")
# Linux may divide the processors among sessions first, and each part has a session of its own.
LOWEST_PRIORITY = "{ echo 19 >/proc/self/autogroup; } 2>/dev/null; renice -n 19 -p $$ >/dev/null; "
# They would make a part check less, or ignore its failures.
NARROWING = (
    "MAKEFLAGS", "GNUMAKEFLAGS", "PYTEST_ADDOPTS", "SEEDS", "SECONDS", "DRILLS", "TESTS", "OPTIONS",
    "PASSED", "FAILURES", "SEARCH_SECONDS",
)  # fmt: skip


@dataclass(frozen=True)
class Part:
    """A command of the shell, and the programs (or ROOT_USER) that it cannot install itself."""

    name: str
    command: str
    budget_minutes: float = 1
    needs: tuple[str, ...] = ()
    advice: str = ""
    needs_final_commit: bool = False
    checks_core: bool = False
    """Whether a fix of Raft, the log, the store or the node repeats it in full."""
    seeds: int = 0
    """How many seeds a full run has at least; the command then gets `SEED=FIRST SEEDS=COUNT`."""
    search_seconds: int = 0
    """How long a simulator continues with further seeds. Such a part runs in the background."""
    mostly_waits: bool = False
    """Whether the simulators may run concurrently with it."""


@dataclass(frozen=True)
class Result:
    """What the last run of a part gave."""

    state: str = NOT_RUN
    seconds: int = 0
    note: str = ""
    failures: int = 0
    """Counts all runs since it had to begin anew, so a pass at the second try is seen as one."""
    commit: str = ""
    pending_seeds: list[tuple[int, int]] = field(default_factory=list)
    """First seed and count of each range that has not passed, so that luck cannot hide a bug."""
    new_seeds: int = 0
    """How many new seeds the next run adds."""


class Refused(Exception):
    """A result would not be that of one commit."""


# The short ones come first. Those that are not in the background have BUDGET_MINUTES together.
PARTS = (
    Part("install-wheel", ".ci/install wheel", 1, needs_final_commit=True),
    Part("install-git", ".ci/install git", 1, needs_final_commit=True),
    Part("sim-costs", "make sim-costs", 1),
    Part("macos", "make test-macos types-macos", 3),
    Part("drill-costs", "make drill-costs", 3),
    Part("previous", "make test-previous", 4, needs_final_commit=True),
    Part("ci", ".ci/run", 20, needs_final_commit=True),
    Part("extended", "make test-extended", 10),
    Part("campaigns", "make test-campaigns SEARCH_SECONDS=20", 15),
    Part("week", "make test-week", 8, ("cc",), "see Debian's gcc"),
    Part("chaos", "make chaos", 1.5, checks_core=True, mostly_waits=True),
    Part("chaos-jobs", "make chaos-jobs", 1.5, seeds=1, mostly_waits=True),
    Part("drill-jobs", "make drill-jobs", 4, seeds=1, mostly_waits=True),
    Part(
        "test-chart",
        ".ci/programs && make test-chart",
        17,
        (
            *(ROOT_USER, "ip", "unshare", "buildah", "mmdebstrap", "kubectl"),
            *("kube-apiserver", "kube-controller-manager", "kube-scheduler"),
        ),
        "see Debian's iproute2, buildah and mmdebstrap, and conda-forge's kubernetes-server and "
        "kubernetes-client",
        mostly_waits=True,
    ),
    # With fewer than 1,000 seeds, `sim` and `sim-combinations` could not check their coverage.
    Part("sim", "make sim", 5, seeds=1000, search_seconds=180, checks_core=True),
    Part("sim-recipes", "make sim-recipes", 2.5, seeds=10, search_seconds=120),
    Part("sim-jobs", "make sim-jobs", 4, seeds=10, search_seconds=210),
    Part("sim-combinations", "make sim-combinations", 6, seeds=1000, search_seconds=180),
    Part("sim-stories", "make sim-stories", 5.5, seeds=20, search_seconds=30),  # for each of nine
    Part("sim-edits", "make sim-edits", 1, seeds=200, search_seconds=50),
)


class Check:
    """The results of one commit, which are kept below build/release-check."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._stop = threading.Event()
        self.commit = _clean_commit(root)
        self.folder = root / "build" / "release-check" / self.commit

    def result(self, part: Part) -> Result:
        """Return what `part` last gave in this commit's history, unless a change outdates it."""
        for commit in _git(self._root, "rev-list", "--topo-order", self.commit).split():
            file = self.folder.parent / commit / f"{part.name}.json"
            if file.exists():
                break
        else:
            return Result(new_seeds=part.seeds)
        last = replace(Result(**json.loads(file.read_text())), commit=commit)
        reason = self._reason_to_restart(part, commit)
        if reason:
            return Result(note=reason, pending_seeds=last.pending_seeds, new_seeds=part.seeds)
        tenth = part.seeds // 10
        if tenth and self._commits_since(commit, PACKAGE):
            state = NOT_RUN if last.state == PASSED else last.state
            note = f"needs new seeds for a fix since {commit[:8]}"
            return replace(last, state=state, note=note, new_seeds=max(tenth, last.new_seeds))
        return last

    def _reason_to_restart(self, part: Part, commit: str) -> str:
        """Return why the result from `commit` no longer counts, or "" if it does."""
        if part.needs_final_commit and commit != self.commit:
            return "must pass on the final commit"
        features = self._commits_since(commit, PACKAGE, "--invert-grep", "--grep=^Fixes: ")
        if features:
            return f"{features[0][:8]} is a feature: it has no `Fixes:` trailer"
        if part.checks_core and self._commits_since(commit, CORE):
            return f"the core has changed since {commit[:8]}"
        return ""

    def _commits_since(self, commit: str, paths: Sequence[str], *options: str) -> list[str]:
        revisions = f"{commit}..{self.commit}"
        return _git(self._root, "rev-list", *options, revisions, "--", *paths).split()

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

    def run_all(self, parts: Sequence[Part], *, whole: bool) -> None:
        """Run the parts that need the machine for themselves, then the drills and simulators."""
        simulators = [part for part in parts if part.search_seconds]
        drills = [part for part in parts if part.mostly_waits]
        for part in parts:
            if part not in simulators + drills:
                self.run(part, whole=whole)
        with ThreadPoolExecutor(1) as background:
            try:
                runs = [background.submit(self.run, part, whole=whole) for part in simulators]
                for part in drills:
                    self.run(part, whole=whole)
                for each in runs:
                    each.result()
            finally:
                self._stop.set()
                background.shutdown(cancel_futures=True)

    def run(self, part: Part, *, whole: bool) -> None:
        """Run `part`, and record its result if the tree has stayed as it was."""
        last = self.result(part)
        if missing := [need for need in part.needs if not _has(need)]:
            note = f"needs {', '.join(missing)}; {part.advice}"
            self._record(part, replace(last, state=SKIPPED, note=note))
            return
        count = part.seeds if whole else last.new_seeds
        drawn = [(random.randrange(1, SEED_END), count)] if count else []
        ranges = last.pending_seeds + drawn
        log = self.folder / f"{part.name}.log"
        log.write_text("")
        _say(f"{part.name}: running, with its output in {log.relative_to(self._root)}")
        started = time.monotonic()
        result = Result(INTERRUPTED, failures=last.failures, pending_seeds=list(ranges))
        has_failed = False
        for seeds in ranges or [None]:
            self._record(part, result)  # in case this process is killed
            command = f"{part.command} {_variables(seeds)}" if seeds else part.command
            if part.search_seconds and seeds in drawn:
                command += f" SEARCH_SECONDS={part.search_seconds * count / part.seeds:g}"
            if part.search_seconds:
                command = LOWEST_PRIORITY + command
            offset = log.stat().st_size
            code = _shell(command, self._root, log, self._stop)
            if _clean_commit(self._root) != self.commit:
                raise Refused(f"the commit changed while {part.name} ran")
            has_failed = has_failed or code != 0
            if seeds:
                result.pending_seeds.remove(seeds)
            if seeds and code:
                result.pending_seeds.extend(_seeds_to_repeat(seeds, log.read_bytes()[offset:]))
        if has_failed:
            notes = [_variables(seeds) for seeds in result.pending_seeds]
            notes.append(f"see {log.relative_to(self._root)}")
            result = replace(result, state=FAILED, failures=last.failures + 1)
        else:
            output = log.read_text(errors="replace")
            flaky = re.findall(r"^FLAKY .*", output, re.MULTILINE)
            notes = [*map(_variables, ranges), _extent_of(output), _skips_in(output), *flaky]
            result = replace(result, state=PASSED)
        seconds = round(time.monotonic() - started)
        self._record(part, replace(result, seconds=seconds, note="; ".join(filter(None, notes))))

    def _record(self, part: Part, result: Result) -> None:
        draft = self.folder / f"{part.name}.draft"
        draft.write_text(json.dumps(asdict(result)))
        draft.replace(draft.with_suffix(".json"))
        if result.state != INTERRUPTED:
            _say(f"{part.name}: {result.state}")


def _variables(seeds: tuple[int, int]) -> str:
    first, count = seeds
    return f"SEED={first} SEEDS={count}"


def _seeds_to_repeat(seeds: tuple[int, int], output: bytes) -> list[tuple[int, int]]:
    """Return the seeds that a simulator lists as failed; all, if anything else went wrong too."""
    failed = {int(seed) for seed in re.findall(rb"^seed (\d+) FAILED", output, re.MULTILINE)}
    other_problem = re.search(rb"^(stopped after|never happened|Traceback)", output, re.MULTILINE)
    if failed and not other_problem:
        return [(seed, 1) for seed in sorted(failed)]
    # A search with time left continues beyond its range.
    return [seeds, *((seed, 1) for seed in sorted(failed) if seed >= sum(seeds))]


def _extent_of(output: str) -> str:
    """Say how far the searches came in their time."""
    if seeds := re.findall(r"^(\d+) seeds in ", output, re.MULTILINE):
        return f"{sum(map(int, seeds))} seeds ran"
    if omitted := re.search(r"(\d+) omitted", output):
        return f"{omitted[1]} cases are left to `make search`"
    return ""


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
    with log.open("a") as output:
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


def _skips_in(output: str) -> str:
    """Count the tests that --no-skips has let pass in the last run, as those that need root."""
    counts = re.findall(r"\d+ passed(?:, (\d+) skipped)?", output)
    return f"tests that this machine cannot run: {counts[-1]}" if counts and counts[-1] else ""


def _table(commit: str, results: dict[Part, Result]) -> str:
    rows = [f"{'part':<18}{'result':<13}{'time':>8}  {'ran at':<8}  note"]
    for part, result in results.items():
        took = f"{result.seconds // 60}:{result.seconds % 60:02}"
        notes = [result.note]
        if result.failures and result.state != FAILED:
            notes.append(f"earlier failures: {result.failures}")
        if result.seconds > part.budget_minutes * 60:
            notes.append(f"over its budget of {part.budget_minutes:g} minutes")
        shown = took if result.state in (PASSED, FAILED) else ""
        note = "; ".join(filter(None, notes))
        rows.append(f"{part.name:<18}{result.state:<13}{shown:>8}  {result.commit[:8]:<8}  {note}")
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
                started = time.monotonic()
                chosen = [named[name] for name in options.parts]
                check.run_all(chosen or left, whole=bool(chosen))
                _say(f"took {(time.monotonic() - started) / 60:.0f} of {BUDGET_MINUTES} minutes")
    except Refused as refusal:
        _say(str(refusal))
        return 2
    results = {part: check.result(part) for part in parts}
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
