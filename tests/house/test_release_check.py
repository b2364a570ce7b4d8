"""`make release-check` passes only if every part has passed for one commit; parts are stand-ins."""

import re
import runpy
import signal
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROOT / ".ci")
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
    parts = [noting("a")]
    assert checkout.check(parts) == (0, ["a"])
    checkout.shell("touch stray")
    assert checkout.check(parts) == checkout.check(parts, "--table") == (2, [])
    assert "stray" in checkout.told
    checkout.shell(f"git add stray && {COMMIT}")
    assert checkout.check(parts) == (0, ["a"])


def test_after_a_commit_only_the_parts_that_it_can_affect_run_again(checkout):
    parts = [noting("all"), noting("code", unaffected_by=("docs/*",))]
    checkout.check(parts)
    first = checkout.commit
    checkout.shell(f"mkdir -p docs/ü; echo text > docs/ü/page; git add .; {COMMIT}")
    assert checkout.check(parts, "--table") == (3, [])
    assert f"docs/ü/page has changed since {first}" in checkout.table
    assert checkout.check(parts) == (0, ["all"])
    assert re.findall(r"0:\d\d  (\w+)", checkout.table) == [checkout.commit, first]
    # Every commit since a run counts, and both names of a moved file.
    checkout.shell(f"git mv docs/ü/page code.py; {COMMIT}; {COMMIT}")
    assert checkout.check(parts) == (0, ["all", "code"])
    checkout.shell(f"git mv code.py docs/code.py; {COMMIT}")
    assert checkout.check(parts) == (0, ["all", "code"])


def test_a_commit_hides_no_failure_behind_an_older_pass(checkout):
    parts = [noting("a", "test ! -e build/broken")]
    checkout.check(parts)
    checkout.shell(f"touch build/broken; {COMMIT}")
    checkout.check(parts, "a")
    checkout.shell(f"rm build/broken; {COMMIT}")
    assert checkout.check(parts, "--table") == (1, [])
    assert checkout.check(parts) == (0, ["a"])
    assert "earlier failures: 1" in checkout.table


def test_source_tools_and_unknown_files_affect_every_part():
    def affected(path):
        return {part.name for part in SCRIPT["PARTS"] if part.is_affected_by(path)}

    for path in ("coord/wal/log.py", "workers/a.md", "Makefile", "pyproject.toml", ".ci/x", "new"):
        assert len(affected(path)) == len(SCRIPT["PARTS"]), path
    always = {"install-wheel", "install-git", "ci"}
    assert affected("docs/guide/jobs.md") == always
    of_tests = always | {"campaigns", "week"}
    assert affected("tests/web/test_a.py") == of_tests
    assert affected("tests/conftest.py") == affected("docs/public.txt") == of_tests | {"test-chart"}


MODULES = {
    "house/test_rules.py": "",
    "a/test_alone.py": "",
    "a/test_base.py": "",
    "a/helper.py": "from tests.a.test_base import thing",
    "a/test_user.py": "from tests.a import (\n    other,\n    helper,\n)",
    "b/conftest.py": "import tests.a.helper",
    "c/test_reader.py": "PAGE = 'README.md'",
}
# Prints what build/output holds, notes its arguments, and fails if a test has.
TESTS = Part(
    "tests",
    'f() { cat build/output; echo ran "$@" >> build/ran; ! grep -q failed build/output; }; f',
    takes_tests=True,
)


@pytest.fixture
def suite(checkout):
    """Return a function that changes files, and tells with which arguments the tests then run."""
    for name, text in MODULES.items():
        (file := checkout.root / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text + "\n")

    def run(*changed, output="9 passed in 1s", arguments=()):
        (checkout.root / "build" / "output").write_text(output + "\n")
        checkout.shell("".join(f"echo >> {path}; " for path in changed) + f"git add .; {COMMIT}")
        _, (_, *tests) = checkout.check([TESTS], *arguments)
        return {path.removeprefix("tests/") for path in tests}

    return run


def test_a_change_of_pages_or_test_modules_repeats_only_the_tests_that_it_affects(suite, checkout):
    assert suite() == set()
    assert suite("tests/a/test_alone.py") == {"house", "a/test_alone.py"}
    assert "only the tests that were left" in checkout.table
    assert suite("tests/a/test_base.py") == {"house", "a/test_base.py", "a/test_user.py", "b"}
    assert suite("README.md") == {"house", "c/test_reader.py"}
    assert suite("README.md", arguments=["tests"]) == set()
    assert suite("README.md", "tests/a/helper.py") == suite("source.py") == set()


def test_a_failed_test_is_repeated_until_it_passes_whatever_else_has_changed(suite, checkout):
    suite(output="FAILED tests/a/test_user.py::test_it - no\n1 failed, 8 passed in 1s")
    assert "a/test_user.py" in suite("tests/a/test_alone.py", output="failed to install")
    assert checkout.states == ["FAILED"]
    assert suite() == {"house", "a/test_user.py", "a/test_alone.py"}
    assert checkout.states == ["passed"]
    assert "earlier failures: 2" in checkout.table


@pytest.mark.parametrize(
    "output", ["3 passed in 1s\nfailed to install", "!!!!!!! Interrupted !!!\n1 failed, 3 passed"]
)
def test_all_tests_run_again_if_they_have_not_come_to_their_end(suite, output):
    suite(output=output)
    assert suite("README.md") == set()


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


def test_seeds_are_new_at_each_run_but_those_that_failed_stay_until_they_pass(checkout):
    parts = [noting("a", "test ! -e build/broken && echo >> build/seeds", takes_seed=True)]

    def seed():
        checkout.check(parts, "a")
        return re.findall(r"SEED=\d+", checkout.table)[0]

    first, second = seed(), seed()
    checkout.shell("touch build/broken")
    failed = seed()
    checkout.shell(f"rm build/broken; touch mend.py; git add .; {COMMIT}")
    assert seed() == failed
    last = seed()
    assert len({first, second, failed, last}) == 4
    assert (checkout.root / "build/seeds").read_text().split() == [first, second, failed, last]


def test_an_interrupted_run_keeps_its_seeds(checkout, monkeypatch):
    parts, commands = [noting("a", "true", takes_seed=True)], []

    def interrupted(command, *_):
        commands.append(command)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setitem(SCRIPT["main"].__globals__, "_shell", interrupted)
        checkout.check(parts)
    checkout.check(parts)
    assert re.findall(r"SEED=\d+", checkout.table) == [commands[0].split()[-1]]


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
