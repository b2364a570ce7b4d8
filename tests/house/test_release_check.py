"""`make release-check` passes only if every part has passed in one run; parts are stand-ins."""

import re
import runpy
import signal
import subprocess
from pathlib import Path

import pytest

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

    def check(self, parts, *arguments):
        """Return the exit code and the parts that ran; keep what was printed."""
        (ran := self.root / "build" / "ran").write_text("")
        code = SCRIPT["main"](arguments, parts, self.root)
        self.table, self.told = self._capsys.readouterr()
        return code, ran.read_text().split()

    @property
    def states(self):
        return [re.split(r"  +", row)[1] for row in self.table.splitlines()[1:-2]]


@pytest.fixture
def checkout(tmp_path, capsys):
    return Checkout(tmp_path, capsys)


def test_results_of_earlier_runs_do_not_count(checkout):
    parts = [noting("a", "test ! -e build/changed"), noting("b", "test -e build/changed")]
    assert checkout.check(parts) == (1, ["a", "b"])
    assert checkout.states == ["passed", "FAILED"]
    checkout.shell("touch build/changed")
    assert checkout.check(parts) == (1, ["a", "b"])
    assert checkout.states == ["FAILED", "passed"]


def test_a_skipped_part_names_its_need_and_does_not_pass(checkout):
    parts = [noting("a"), noting("b", needs=("sh", "no-such-program"), advice="get it")]
    assert checkout.check(parts) == (3, ["a"])
    assert checkout.states == ["passed", "SKIPPED"]
    assert "needs no-such-program; get it" in checkout.table
    assert "1 of 2 parts have passed" in checkout.table


def test_chosen_parts_do_not_stand_for_the_others(checkout):
    parts = [noting("a"), noting("b")]
    assert checkout.check(parts) == (0, ["a", "b"])
    assert checkout.check(parts, "b") == (3, ["b"])
    assert checkout.states == ["NOT RUN", "passed"]
    with pytest.raises(SystemExit, match="2"):
        checkout.check(parts, "misspelt")


def test_a_tree_with_uncommitted_files_is_refused(checkout):
    checkout.shell("touch stray")
    assert checkout.check([noting("a")]) == (2, [])
    assert "stray" in checkout.told


def test_a_commit_repeats_its_seeds_and_the_next_one_gets_new_ones(checkout):
    parts = [noting("{seed}", "echo seed 7 FAILED: lost; echo 50 seeds in 3 s; false")]
    first = checkout.check(parts)
    assert "50 seeds ran; seed 7 FAILED" in checkout.table
    assert checkout.check(parts) == first
    checkout.shell(COMMIT)
    assert checkout.check(parts) != first


def test_simulators_run_during_the_drills_and_after_all_other_parts(checkout):
    checkout.shell("mkfifo build/meeting")  # opening it waits for the other side
    parts = [
        Part("sim", "cat build/meeting >> build/ran; true", is_simulator=True),
        Part("drill", "echo met > build/meeting", is_drill=True),
        noting("ci"),
    ]
    assert checkout.check(parts) == (0, ["ci", "met"])


def test_a_refusal_during_the_drills_stops_the_simulators(checkout):
    checkout.shell("mkfifo build/meeting")
    endless = "echo > build/meeting; tail -f /dev/null; true"
    parts = [
        Part("sim", endless, is_simulator=True),
        noting("next", is_simulator=True),
        noting("drill", "cat build/meeting; touch stray", is_drill=True),
    ]
    assert checkout.check(parts) == (2, ["drill"])


def test_flaky_tests_are_listed_in_the_table(checkout):
    checkout.check([noting("ci", "echo FLAKY tests/test_a.py::test_it")])
    assert "FLAKY tests/test_a.py::test_it" in checkout.table


@pytest.mark.parametrize("change", ["touch stray", COMMIT])
def test_a_part_during_which_the_tree_changes_does_not_count(checkout, change):
    parts = [noting("a", change), noting("b")]
    assert checkout.check(parts) == (2, ["a"])


def test_an_interrupted_part_cleans_up_and_does_not_pass(checkout):
    # A timer interrupts, because the part must not signal the process of other tests.
    waits = "trap 'touch build/cleaned; exit' INT; touch build/up; "
    parts = [noting("a"), noting("b", waits + "while :; do sleep 1; done"), noting("c")]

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
    assert checkout.states == ["passed", "NOT RUN", "NOT RUN"]
    assert (checkout.root / "build" / "cleaned").exists()


def test_two_checks_do_not_share_a_checkout(checkout):
    with SCRIPT["Check"](checkout.root).alone():
        assert checkout.check([noting("a")]) == (2, [])


def test_variables_cannot_narrow_a_part(checkout, monkeypatch):
    monkeypatch.setenv("SEEDS", "1")
    monkeypatch.setenv("MAKEFLAGS", "-i")
    assert checkout.check([noting("a", 'test -z "$SEEDS$MAKEFLAGS"')]) == (0, ["a"])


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
