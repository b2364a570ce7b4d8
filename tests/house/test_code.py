"""Things that must not be in the code, whatever the linters think of them."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

UNSAFE = {"pickle", "marshal", "shelve", "dill"}
# Each of these files has one sleep, for a reason other than to wait for something.
SLEEPS = {
    "tests/integration/jobs/test_departed_customer.py": "jobs are slow enough to form a backlog",
    "tests/outcomes/stateful_app.py": "a download is slow enough to overlap its retry",
    "tests/recipes/test_live.py": "a read and a close take several ticks of a view's clock",
    "tests/workers/alerts/test_monitor.py": "a check takes longer than its interval",
    "tests/workers/console/shop_runs.py": "sample jobs take time, so that screenshots have bars",
    "tests/workers/jobs/test_follow_log.py": "a job prints nothing for some virtual time",
    "tests/workers/pipelines/building/test_stage_keys.py": "jobs take virtual time",
    "tests/workers/worker/hanging_app.py": "a hook that is slow to free its device",
    "tests/workers/worker/running/test_hangs_and_stops.py": "jobs take virtual time",
}


def _imported(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name.split(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.split(".")[0]


def _calls(tree: ast.Module, owner: str, name: str) -> list[int]:
    return [
        node.lineno
        for node in ast.walk(tree)
        if isinstance(node, ast.Call)
        and isinstance(node.func, ast.Attribute)
        and node.func.attr == name
        and isinstance(node.func.value, ast.Name)
        and node.func.value.id == owner
        # sleep(0) waits for nothing: it only lets others run.
        and not (node.args and isinstance(node.args[0], ast.Constant) and node.args[0].value == 0)
    ]


def test_nothing_ever_unpickles_bytes(sources: list[Any]) -> None:
    candidates = [source for source in sources if any(name in source.text for name in UNSAFE)]
    assert [source.path for source in candidates if UNSAFE & set(_imported(source.tree))] == []


def test_only_the_zeromq_modules_of_the_transport_import_zmq(sources: list[Any]) -> None:
    found = [
        source.path
        for source in sources
        if source.is_source and "zmq" in source.text and "zmq" in set(_imported(source.tree))
    ]
    assert [path for path in found if not path.startswith("transport/zeromq")] == []


def test_one_module_sets_the_pause_between_retries(sources: list[Any]) -> None:
    found = [
        source.path
        for source in sources
        if source.is_source and "RETRY_S" in source.text
        for node in source.tree.body
        if isinstance(node, ast.Assign)
        if ast.unparse(node.targets[0]).lstrip("_") == "RETRY_S"
    ]
    assert found == ["coord/client/retrying.py"]


def test_no_test_sleeps_to_wait_for_something(sources: list[Any]) -> None:
    found = [
        (source.path, line)
        for source in sources
        if source.path.startswith("tests/") and source.path != "tests/waiting.py"
        if "sleep" in source.text
        for owner in ("time", "asyncio")
        for line in _calls(source.tree, owner, "sleep")
    ]
    assert sorted(path for path, _ in found) == sorted(SLEEPS), found


def test_the_state_machine_and_the_consensus_core_never_iterate_over_a_set(
    sources: list[Any],
) -> None:
    # The order of a set moves between processes; one such loop breaks replay.
    found = []
    for source in sources:
        if not source.path.startswith(("coord/raft/", "coord/store/")):
            continue
        for node in ast.walk(source.tree):
            loops = [node.iter] if isinstance(node, ast.For | ast.comprehension) else []
            found += [f"{source.path}:{loop.lineno}" for loop in loops if _is_set(loop)]
    assert found == []


def _is_set(node: ast.expr) -> bool:
    if isinstance(node, ast.Set | ast.SetComp):
        return True
    return (
        isinstance(node, ast.Call)
        and isinstance(node.func, ast.Name)
        and node.func.id in {"set", "frozenset"}
    )


def test_commands_leave_the_choice_of_the_format_to_print_result() -> None:
    commands = Path(__file__).resolve().parents[2] / "coord" / "cli"
    choosing = {
        path.relative_to(commands).as_posix()
        for path in commands.rglob("*.py")
        if re.search(r"\bis (not )?Format\.", path.read_text())
    }
    assert choosing == {
        "output.py",
        "jobs/job_history.py",  # its JSON has spaces and unescaped characters
        "jobs/pipelines/pipeline_show.py",  # reads more details for JSON
        "recipes/progress.py",  # redraws a table on a terminal
    }
