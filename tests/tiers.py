"""The two tiers of tests, and the rule that a complete run skips nothing.

A test is long if it is marked so or lies in one of LONG_FOLDERS. `make test` runs all others, and
`make test-all` runs both tiers with --no-skips.
"""

from pathlib import Path

import pytest

HERE = Path(__file__).parent
# Their tests start clusters, workers or browsers, or simulate them. `make check` runs `house`.
LONG_FOLDERS = [
    HERE / name
    for name in (
        "benchmarks",
        "celery",
        "coord/gateway",
        "coord/simulation",
        "coord/testing",
        "docs",
        "examples",
        "house",
        "integration",
        "platforms",
        "web",
        "workers/console",
        "workers/testing",
        "workers/worker",
    )
]
# A skip for what no installation can give begins its reason so: root, Linux, IPv6.
CANNOT = "this machine "


def _is_in_long_folder(path):
    return any(map(path.is_relative_to, LONG_FOLDERS))


def pytest_addoption(parser):
    parser.addoption(
        "--no-skips", action="store_true", help="fail a test whose package or program is missing"
    )


def pytest_ignore_collect(collection_path, config):
    """Only saves the quick tier the time of importing them."""
    return (config.option.markexpr == "not long" and _is_in_long_folder(collection_path)) or None


def pytest_itemcollected(item):
    if _is_in_long_folder(item.path):
        item.add_marker(pytest.mark.long)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _refusing_skips((yield), collector.config)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return _refusing_skips((yield), item.config)


def _refusing_skips(report, config):
    if config.option.no_skips and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(CANNOT):
            report.outcome, report.longrepr = "failed", f"skipped under --no-skips: {reason}"
    return report
