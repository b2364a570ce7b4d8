"""`make release-check` passes only if every part has passed for one commit; parts are stand-ins."""

import re
import runpy
import signal
import subprocess
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

pytestmark = pytest.mark.extended
ROOT = Path(__file__).resolve().parents[2]
SCRIPT = runpy.run_path(str(ROOT / ".ci" / "release_check.py"))
Part = SCRIPT["Part"]
COMMIT = "git -c user.name=test -c user.email=test@localhost commit -q --allow-empty -m next"


def noting(name, then="true", **more):
    return Part(name, f"echo {name} >> build/ran; {then}", **more)


class Checkout:
    def __init__(self, root, capsys):
        self.root, self._capsys = root, capsys
        self.shell(f"git init -q && mkdir build && echo build > .gitignore; git add .; {COMMIT}")

    def shell(self, command):
        subprocess.run(command, shell=True, cwd=self.root, check=True)

    def change(self, path, *, is_fix):
        trailer = "-m 'Fixes: a lost job'" if is_fix else ""
        self.shell(f"mkdir -p $(dirname {path}); echo >> {path}; git add .; {COMMIT} {trailer}")

    def check(self, parts, *arguments):
        """Return the exit code and the parts that ran; keep what was printed."""
        (ran := self.root / "build" / "ran").write_text("")
        code = SCRIPT["main"](arguments, parts, self.root)
        self.table, self.told = self._capsys.readouterr()
        return code, ran.read_text().split()

    @property
    def commit(self):
        return SCRIPT["Check"](self.root).commit[:8]

    @property
    def states(self):
        return [re.split(r"  +", row)[1] for row in self.table.splitlines()[1:-2]]


@pytest.fixture
def checkout(tmp_path, capsys):
    return Checkout(tmp_path, capsys)


def test_only_what_has_not_passed_runs_again_and_an_earlier_failure_stays_visible(checkout):
    parts = [noting("a"), noting("b", "test -e build/mended"), noting("c")]
    assert checkout.check(parts) == (1, ["a", "b", "c"])
    assert checkout.states == ["passed", "FAILED", "passed"]
    checkout.shell("touch build/mended")
    assert checkout.check(parts) == (0, ["b"])
    assert "earlier failures: 1" in checkout.table
    assert checkout.check(parts) == (0, [])


def test_a_skipped_part_names_its_need_and_does_not_pass(checkout):
    parts = [noting("a"), noting("b", needs=("sh", "no-such-program"), advice="get it")]
    assert checkout.check(parts) == (3, ["a"])
    assert checkout.states == ["passed", "SKIPPED"]
    assert "needs no-such-program; get it" in checkout.table
    assert "1 of 2 parts have passed" in checkout.table


def test_chosen_parts_run_in_any_case_and_do_not_stand_for_the_others(checkout):
    parts = [noting("a"), noting("b", "test ! -e build/broken")]
    assert checkout.check(parts, "b") == (3, ["b"])
    assert checkout.check(parts, "--table") == (3, [])
    assert checkout.states == ["NOT RUN", "passed"]
    checkout.shell("touch build/broken")
    assert checkout.check(parts, "b") == (1, ["b"])
    with pytest.raises(SystemExit, match="2"):
        checkout.check(parts, "misspelt")


def test_results_count_only_for_their_commit_and_a_clean_tree(checkout):
    parts = [noting("a", needs_final_commit=True)]
    assert checkout.check(parts) == (0, ["a"])
    checkout.shell("touch stray")
    assert checkout.check(parts) == checkout.check(parts, "--table") == (2, [])
    assert "stray" in checkout.told
    checkout.shell(f"git add stray && {COMMIT}")
    assert checkout.check(parts) == (0, ["a"])


def test_a_commit_hides_no_failure_behind_an_older_pass(checkout):
    parts = [noting("a", "test ! -e build/broken")]
    checkout.check(parts)
    checkout.shell(f"touch build/broken; {COMMIT}")
    checkout.check(parts, "a")
    checkout.shell(f"rm build/broken; {COMMIT}")
    assert checkout.check(parts, "--table") == (1, [])
    assert checkout.check(parts) == (0, ["a"])
    assert "earlier failures: 1" in checkout.table


@pytest.mark.parametrize(
    ("path", "is_fix", "runs"),
    [
        ("tests/test_a.py", False, {"ci": 1}),
        ("workers/a.py", True, {"ci": 1, "sim": 100, "sim-jobs": 1}),
        ("coord/wal/a.py", True, {"ci": 1, "sim": 1000, "sim-jobs": 1, "chaos": 1}),
        (
            "workers/a.py",
            False,
            {"ci": 1, "sim": 1000, "sim-jobs": 10, "chaos": 1, "drill-jobs": 1},
        ),
    ],
)
def test_a_fix_repeats_a_tenth_of_the_seeds_and_a_feature_everything(checkout, path, is_fix, runs):
    parts = [
        replace(part, command=f"f() {{ echo {part.name} ${{2:-1}} >> build/ran; }}; f")
        for part in SCRIPT["PARTS"]
        if part.name in ("ci", "sim", "sim-jobs", "chaos", "drill-jobs")
    ]
    checkout.check(parts)
    checkout.change(path, is_fix=is_fix)
    checkout.change("README.md", is_fix=True)  # it must not hide the commit before it
    code, ran = checkout.check(parts)
    counts = [int(word.removeprefix("SEEDS=")) for word in ran[1::2]]
    assert (code, dict(zip(ran[::2], counts, strict=True))) == (0, runs)
    assert checkout.check(parts) == (0, [])


@pytest.mark.parametrize(("is_fix", "new_seeds"), [(True, "SEEDS=5"), (False, "SEEDS=50")])
@pytest.mark.parametrize("summary", ["50 seeds, 1 failed", "stopped after 9 seeds"])
def test_seeds_that_failed_or_did_not_run_are_repeated(checkout, summary, is_fix, new_seeds):
    failure = f"echo seed 7 FAILED; echo {summary}; false"
    command = f'f() {{ echo "$@" >> build/ran; [ -e workers ] || {{ {failure}; }}; }}; f'
    parts = [Part("sim", command, seeds=50)]
    code, first = checkout.check(parts)
    assert code == 1
    checkout.change("workers/a.py", is_fix=is_fix)
    code, (*repeated, seed, count) = checkout.check(parts)
    assert repeated == (first if "stopped" in summary else ["SEED=7", "SEEDS=1"])
    assert (code, count) == (0, new_seeds)
    assert seed not in first


def test_new_seeds_get_the_time_and_a_failure_beyond_their_range_is_repeated(checkout):
    failure = "echo seed 2000000000 FAILED; echo Traceback; false"
    command = f'f() {{ echo "$@" >> build/ran; [ -e workers ] || {{ {failure}; }}; }}; f'
    parts = [Part("sim", command, seeds=50, search_seconds=60)]
    code, (first, *extent) = checkout.check(parts)
    assert (code, extent) == (1, ["SEEDS=50", "SEARCH_SECONDS=60"])
    checkout.change("workers/a.py", is_fix=True)
    code, (*repeated, _, count, seconds) = checkout.check(parts)
    assert repeated == [first, "SEEDS=50", "SEED=2000000000", "SEEDS=1"]
    assert (code, count, seconds) == (0, "SEEDS=5", "SEARCH_SECONDS=6")


def test_simulators_run_during_the_drills_and_after_all_other_parts(checkout):
    checkout.shell("mkfifo build/meeting")  # opening it waits for the other side
    parts = [
        Part("sim", "cat build/meeting >> build/ran; true", seeds=1, search_seconds=1),
        Part("drill", "echo met > build/meeting", mostly_waits=True),
        noting("ci"),
    ]
    assert checkout.check(parts) == (0, ["ci", "met"])


def test_a_refusal_during_the_drills_stops_the_simulators(checkout):
    checkout.shell("mkfifo build/meeting")
    endless = "echo > build/meeting; tail -f /dev/null; true"
    parts = [
        Part("sim", endless, seeds=1, search_seconds=1),
        noting("next", seeds=1, search_seconds=1),
        noting("drill", "cat build/meeting; touch stray", mostly_waits=True),
    ]
    assert checkout.check(parts) == (2, ["drill"])
    checkout.shell("rm stray")
    checkout.check(parts, "--table")
    assert checkout.states == ["INTERRUPTED", "NOT RUN", "INTERRUPTED"]


def test_the_budgets_add_up():
    minutes = Counter()
    for part in SCRIPT["PARTS"]:
        kind = "simulators" if part.search_seconds else "drills" if part.mostly_waits else "others"
        minutes[kind] += part.budget_minutes
    assert minutes["others"] + max(minutes["simulators"], minutes["drills"]) <= 90


def test_flaky_tests_are_listed_in_the_table(checkout):
    checkout.check([noting("ci", "echo FLAKY tests/test_a.py::test_it")])
    assert "FLAKY tests/test_a.py::test_it" in checkout.table


@pytest.mark.parametrize(
    ("change", "undo"), [("touch stray", "rm stray"), (COMMIT, "git reset -q --hard HEAD~")]
)
def test_a_part_during_which_the_tree_changes_does_not_count(checkout, change, undo):
    parts = [noting("a", change), noting("b")]
    assert checkout.check(parts) == (2, ["a"])
    checkout.shell(undo)
    assert checkout.check(parts, "--table") == (3, [])
    assert checkout.states == ["INTERRUPTED", "NOT RUN"]


def test_an_interrupted_part_cleans_up_and_the_check_continues_there(checkout):
    # A timer interrupts, because the part must not signal the process of other tests.
    waits = "test -e build/cleaned || { trap 'touch build/cleaned; exit' INT; touch build/up; "
    parts = [noting("a"), noting("b", waits + "while :; do sleep 1; done; }"), noting("c")]

    def interrupt(_, frame):
        # Once, and not while the part is still being started.
        if "wait" in frame.f_code.co_name and (up := checkout.root / "build" / "up").exists():
            up.unlink()
            signal.setitimer(signal.ITIMER_REAL, 0)
            raise KeyboardInterrupt

    alarm = signal.signal(signal.SIGALRM, interrupt)
    stop = signal.signal(signal.SIGINT, signal.default_int_handler)
    timer = signal.setitimer(signal.ITIMER_REAL, 0.2, 0.2)
    try:
        assert checkout.check(parts) == (3, ["a", "b"])
    finally:
        signal.signal(signal.SIGALRM, alarm)
        signal.signal(signal.SIGINT, stop)
        signal.setitimer(signal.ITIMER_REAL, *timer)
    assert checkout.states == ["passed", "INTERRUPTED", "NOT RUN"]
    assert (checkout.root / "build" / "cleaned").exists()
    assert checkout.check(parts) == (0, ["b", "c"])


def test_two_checks_do_not_share_a_checkout(checkout):
    with SCRIPT["Check"](checkout.root).alone():
        assert checkout.check([noting("a")]) == (2, [])


def test_variables_cannot_narrow_a_part(checkout, monkeypatch):
    monkeypatch.setenv("SEEDS", "1")
    monkeypatch.setenv("MAKEFLAGS", "-i")
    assert checkout.check([noting("a", 'test -z "$SEEDS$MAKEFLAGS"')]) == (0, ["a"])


def test_an_interrupted_run_keeps_its_seeds(checkout, monkeypatch):
    parts, commands = [Part("a", "echo >> build/ran", seeds=1)], []

    def interrupted(command, *_):
        commands.append(command)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setitem(SCRIPT["main"].__globals__, "_shell", interrupted)
        checkout.check(parts)
    assert checkout.check(parts) == (0, commands[0].split()[-2:])


def test_tests_that_the_machine_cannot_run_are_counted(checkout):
    checkout.check([noting("a", "echo 5 passed, 2 skipped; echo 9 passed, 1 skipped")])
    assert "tests that this machine cannot run: 1" in checkout.table


def test_the_parts_use_what_exists_and_leave_out_no_simulator():
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    commands = " && ".join(part.command for part in SCRIPT["PARTS"])
    used = set(" ".join(re.findall(r"make ([a-z -]+)", commands)).split())
    assert {each for each in targets if re.match("sim|chaos|drill", each)} < used <= targets
    paths = re.findall(r"(?:tests|\.ci)/[\w/.]+", commands)
    assert [path for path in paths if not (ROOT / path).exists()] == []
