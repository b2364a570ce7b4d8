"""Kombu's and Celery's own integration tests on coord; those that do not pass, also on Redis.

They are fetched as the source distributions of the installed versions. Many of Celery's tests skip
unless the URL of the results begins with "redis", though they use nothing but Celery and a Redis to
take notes in; for them, "coord" is let through as well. Some depend on timing, so one that passes
only on Redis is run once more, alone. Exit code 0: all that pass on Redis pass on coord, or are in
`NOT_ON_COORD`. The whole takes about an hour, most of it waiting.

Expected failures are a few tests that also fail on Redis, and tests that exceed their time limits
on a busy machine. For example, the test of errbacks `..._fail_multiple_on_body_failure` gives 42
tasks about two seconds. Before Celery 5.7, three tests expect a timeout but get the result.
"""

import importlib.metadata
import os
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
import xml.etree.ElementTree as ElementTree
from collections.abc import Sequence
from pathlib import Path

import attrs
import click
import pytest

from coord.testing.local_cluster import free_base_port, started_cluster

MODULES = (
    "kombu", "canvas", "group_chains", "tasks", "inspect", "worker", "loader", "security",
    "serialization", "connection_recovery", "mem_leak_in_exception_handling",
    "backend_leak_in_fixture_teardown", "beat", "dedup_chain_dispatch", "prefork_shutdown",
)  # fmt: skip
"""Celery's other modules use no broker, or a certain broker or backend. No version has all."""
PATIENCE_S = 7200
ENDED = {pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED}
ASKS_FOR_REDIS = re.compile(r"""(if not [\w.]+\.startswith\()\(?(['"]redis['"](?:, 'rpc')?)\)+:""")
UNKNOWN_HOST = "'amqp://guest:guest@foobar:1234//'"
CLOSED_PORT = "'amqp://' + __import__('os').environ['TEST_CLOSED']"
RESETS_LATE = re.compile(r"( +res = \w+\.delay\(\)\n)( +assertion_result = False\n)")
"""These lines are swapped: on coord, a worker can set the flag before `delay` has returned."""
FORGETS_STAMP = re.compile(r"( +)# Clear the set of revoked stamps in the worker state.\n")
"""This test clears a worker's memory to undo a revocation. coord has stored the revocation, as
documented, so the test continues with a new stamp."""
SUBSCRIPTIONS = "counts subscriptions in Redis"
HALF_OPEN = "tests a blocking read of the Redis transport"
NOT_ON_COORD = {
    "test_reconnect_cleanup_is_bounded": HALF_OPEN,
    "test_cold_shutdown_teardown_is_bounded": HALF_OPEN,
    "test_fixture_teardown_releases_backend_connections": "checks the sockets of the Redis client",
    "test_chord_on_error": "reads the results of a chord where Redis has them",
    "test_redis_subscribed_channels_leak": SUBSCRIPTIONS,
    "test_ignoring_result_no_subscriptions": SUBSCRIPTIONS,
    "test_asyncresult_forget_cancels_subscription": SUBSCRIPTIONS,
    "test_asyncresult_get_cancels_subscription": SUBSCRIPTIONS,
    "test_chord_header_id_duplicated_on_rabbitmq_msg_duplication": "sends a Python object as a "
    "property of a message, which only RabbitMQ's client leaves out; on Redis it fails, too",
}
"""Celery's tests that are about other brokers and backends alone, and why."""

KOMBU_TESTS = """
import os
import kombu
import pytest
import coord.celery.registration
from t.integration import common, test_redis

SCHEME = os.environ["TEST_BROKER"].partition(":")[0]

@pytest.fixture
def connection():
    options = {"lowest_priority_first": True}  # as the tests for Redis have it
    return kombu.Connection(os.environ["TEST_BROKER"], transport_options=options)

@pytest.fixture
def invalid_connection():
    return kombu.Connection(f"{SCHEME}://{os.environ['TEST_CLOSED']}", connect_timeout=1)

class test_basic(common.BasicFunctionality): pass
class test_exchanges(common.BaseExchangeTypes): pass
class test_priority(test_redis.test_RedisPriority): pass
class test_message(common.BaseMessage): pass
class test_event_loop(getattr(common, "BaseEventLoop", object)): pass
class test_time_to_live(common.BaseTimeToLive): pass
"""


@attrs.frozen
class Side:
    """One broker, and a Redis of its own, which Celery's tests use to take notes."""

    name: str
    url: str
    notes_port: int
    closed_port: int
    """Refuses connections, for tests of a broker that is not there."""


def fetched(package: str, folder: Path) -> Path:
    """Return the unpacked source distribution of the installed version of a package."""
    version = importlib.metadata.version(package)
    source = folder / f"{package}-{version}"
    if not source.exists():
        wanted = f"{package}=={version}"
        command = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps"]
        subprocess.run([*command, "--no-binary", package, "--dest", folder, wanted], check=True)
        with tarfile.open(folder / f"{source.name}.tar.gz") as archive:
            archive.extractall(folder, filter="data")
        for file in (source / "t" / "integration").glob("*.py"):
            text = ASKS_FOR_REDIS.sub(r"\1(\2, 'coord')):", file.read_text())
            text = RESETS_LATE.sub(r"\2\1", text)
            text = FORGETS_STAMP.sub(r"\1target_monitoring_id = uuid4().hex\n", text)
            file.write_text(text.replace(UNKNOWN_HOST, CLOSED_PORT))
    return source


def module_file(module: str, sources: Path) -> Path:
    """Return the file with the tests of a module; it does not exist if this version has none."""
    source = fetched("kombu" if module == "kombu" else "celery", sources)
    file = source / "t" / "integration" / f"test_{module}.py"
    if module == "kombu":
        file.write_text(KOMBU_TESTS)
    return file


def begun(
    side: Side, file: Path, report: Path, chosen: str = "", only: Sequence[str] = ()
) -> subprocess.Popen[bytes]:
    """Start the chosen tests of a file on one side, or only some; `report` gets the outcomes."""
    source = file.parents[2]
    report.unlink(missing_ok=True)
    environment = os.environ | {
        "TEST_BROKER": side.url,
        "TEST_BACKEND": side.url,
        "TEST_CLOSED": f"127.0.0.1:{side.closed_port}",
        "REDIS_HOST": "127.0.0.1",
        "REDIS_PORT": str(side.notes_port),
        "PYTHONPATH": f"{source}{os.pathsep}{Path.cwd()}",
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:randomly", "-p", "no:cacheprovider"]
    options = [
        "-o",
        "addopts=",
        "-o",
        "python_classes=test_*",
        "-p",
        "no:rerunfailures",  # if installed, it waits a minute for each of six tries
        "--timeout",
        "300",
        f"--junitxml={report}",
    ]
    if source.name.startswith("celery"):
        options += ["-p", "celery.contrib.pytest"]
    wanted = [f"({chosen})"] if chosen else []
    if side.name == "coord":
        wanted += [f"not {test}" for test in NOT_ON_COORD]
    if wanted:
        options += ["-k", " and ".join(wanted)]
    with report.with_suffix(".log").open("wb") as log:
        return subprocess.Popen(
            [*command, *options, *([f"{file}::{test}" for test in only] or [str(file)])],
            cwd=source,
            env=environment,
            stdout=log,
            stderr=log,
        )


def outcomes(report: Path) -> dict[str, str]:
    """Return what came of each test: passed, failed or skipped."""
    if not report.exists():
        return {}
    found = {}
    for case in ElementTree.parse(report).iter("testcase"):
        classes = case.get("classname", "").split(".")[3:]  # after t.integration.MODULE
        name = "::".join([*classes, case.get("name", "")])
        kinds = {child.tag for child in case}
        failed = kinds & {"failure", "error"}
        found[name] = "failed" if failed else "skipped" if "skipped" in kinds else "passed"
    return found


def compared(module: str, on_coord: dict[str, str], on_redis: dict[str, str]) -> list[str]:
    """Print the counts of a module; return what passes on Redis and not on coord."""
    for name, found in (("coord", on_coord), ("redis", on_redis)):
        counts = {
            kind: list(found.values()).count(kind) for kind in ("passed", "failed", "skipped")
        }
        click.echo(f"{module:32} {name}  " + "  ".join(f"{n} {kind}" for kind, n in counts.items()))
    return [
        test
        for test, outcome in on_redis.items()
        if outcome == "passed"
        and on_coord.get(test) != "passed"
        and test.partition("[")[0].rpartition("::")[2] not in NOT_ON_COORD
    ]


def run_module(module: str, chosen: str, sides: tuple[Side, Side], root: Path) -> list[str]:
    """Run a module on coord, and on Redis what has not passed; return what is wrong."""
    file = module_file(module, root)
    if not file.exists():
        click.echo(f"{module:32} is not in this version")
        return []
    on_coord, on_redis = (root / f"{module}-{side.name}.xml" for side in sides)
    on_redis.unlink(missing_ok=True)
    codes = [begun(sides[0], file, on_coord, chosen).wait(PATIENCE_S)]
    if doubtful := [test for test, outcome in outcomes(on_coord).items() if outcome != "passed"]:
        codes.append(begun(sides[1], file, on_redis, only=doubtful).wait(PATIENCE_S))
    if not set(codes) <= ENDED:
        click.echo(f"{module:32} did not run to its end: exit codes {codes}")
        return [module]
    worse = []
    for number, test in enumerate(compared(module, outcomes(on_coord), outcomes(on_redis))):
        report = root / f"{module}-again-{number}.xml"
        begun(sides[0], file, report, only=[test]).wait(PATIENCE_S)
        outcome = outcomes(report).get(test, "failed")
        click.echo(f"    passed on Redis only; alone on coord, it has {outcome}: {test}")
        if outcome != "passed":
            worse.append(test)
    return worse


@click.command()
@click.option("--modules", default=",".join(MODULES), show_default=True, help="Which, by commas.")
@click.option("--tests", default="", help="Only those that fit; as pytest takes it with -k.")
@click.option("--folder", type=click.Path(path_type=Path), help="Keep sources and reports there.")
@click.option("--nodes", default=3, show_default=True, help="Of the cluster.")
def main(modules: str, tests: str, folder: Path | None, nodes: int) -> None:
    """Run the tests of both projects on coord, and on Redis those that do not pass."""
    with tempfile.TemporaryDirectory(prefix="celery-suites-") as scratch:
        root = (folder or Path(scratch)).resolve()
        root.mkdir(parents=True, exist_ok=True)
        worse = _run(modules.split(","), tests, root, Path(scratch), nodes)
    sys.exit(bool(worse))


def _run(modules: list[str], tests: str, root: Path, scratch: Path, nodes: int) -> list[str]:
    ports = [free_base_port(1) + 11 for _ in range(2)]
    redis = [
        subprocess.Popen(
            ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""],
            cwd=scratch,
            stdout=subprocess.DEVNULL,
        )
        for port in ports
    ]
    worse = []
    try:
        with started_cluster(scratch, nodes=nodes) as cluster, socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            closed_port = closed.getsockname()[1]
            url = "coord://" + cluster.endpoints.replace("tcp://", "")
            sides = (
                Side("coord", url, ports[0], closed_port),
                Side("redis", f"redis://127.0.0.1:{ports[1]}/0", ports[1], closed_port),
            )
            for module in modules:
                worse += run_module(module, tests, sides, root)
    finally:
        for process in redis:
            process.terminate()
            process.wait()
    return worse


if __name__ == "__main__":
    main()
