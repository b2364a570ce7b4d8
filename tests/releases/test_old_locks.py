"""Programs of the previous release and of this one share their locks."""

import os
import subprocess
import sys

import pytest

import coord
from coord.recipes import blocking
from coord.testing.local_cluster import started_cluster

pytestmark = pytest.mark.integration
# Tries the lock for each line of its input, and keeps what it gets.
CONTENDER = """
import sys
import coord
from coord.recipes import blocking

with coord.connect(sys.argv[1], timeout=60) as client, client.session(ttl=600) as session:
    for _ in sys.stdin:
        hold = blocking.Lock(client, "door").try_acquire(session)
        print(hold.token if hold else 0, flush=True)
"""


def test_old_and_new_programs_exclude_each_other_with_growing_tokens(previous_release, tmp_path):
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        coord.connect(cluster.endpoints, timeout=60) as client,
        client.session(ttl=600) as session,
        subprocess.Popen(
            [sys.executable, "-c", CONTENDER, cluster.endpoints],
            cwd=previous_release,
            env=os.environ | {"PYTHONPATH": str(previous_release)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as old,
    ):

        def old_token():
            assert old.stdout is not None
            print(file=old.stdin, flush=True)
            return int(old.stdout.readline())

        lock = blocking.Lock(client, "door")
        first = lock.acquire(session)
        assert old_token() == 0
        first.release()
        second = old_token()
        assert lock.try_acquire(session) is None
        old.communicate()
        assert first.token < second < lock.acquire(session, timeout=60).token
