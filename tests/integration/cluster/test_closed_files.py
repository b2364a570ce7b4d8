"""Programs whose standard streams are closed, as those of some background processes."""

import subprocess
import sys
from pathlib import Path

import pytest

from coord.testing.local_cluster import started_cluster

pytestmark = pytest.mark.integration

BLOCKING = """
import os, sys
import coord
os.closerange(0, 3)
with coord.connect(sys.argv[1]) as client:
    client.put("blocking", "1")
"""
ASYNCIO = """
import asyncio, os, sys
import uvloop
from coord import aio
async def main():
    os.closerange(0, 3)
    async with aio.connect(sys.argv[1]) as client:
        await client.put("asyncio", "1")
with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
    runner.run(main())
"""


def test_a_client_connects_and_closes_without_standard_streams(tmp_path: Path) -> None:
    with started_cluster(tmp_path, nodes=1) as cluster:
        for program in (BLOCKING, ASYNCIO):
            command = [sys.executable, "-c", program, cluster.endpoints]
            ended = subprocess.run(command, stderr=subprocess.DEVNULL, timeout=60, check=False)
            assert ended.returncode == 0, program
