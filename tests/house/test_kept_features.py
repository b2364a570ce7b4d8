"""After an upgrade in place, a worker can import every feature that a job may need of it."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

PROGRAM = """
import sys
import coord.cli.jobs.workers.worker_start
from coord import version
from coord.process.one_release import refuse_other_releases
from coord.workers.app.eager_imports import import_for_plain_jobs
from coord.workers.worker.job_features import import_job_features, keep_job_features
from coord.workers.worker.membership.elections import waker_chores

refuse_other_releases()
import_for_plain_jobs()
keep_job_features()
before = set(sys.modules)
version.__file__ = "uninstalled"
import_job_features()
import_job_features()  # the lazy imports of the worker's modules that were lazy themselves
waker_chores()
print(*sys.modules.keys() - before)
"""


def test_the_kept_code_is_complete():
    """If this fails, a feature uses a lazy name during its import. Import that name eagerly."""
    late = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True).split()
    assert {"coord.workers.flows.waker", "coord.workers.limits.pauses"} <= set(late)
    assert {name.partition(".")[0] for name in late} <= {"coord", *sys.stdlib_module_names}
