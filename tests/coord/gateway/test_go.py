"""etcd's own Go packages do over a gateway what they promise over etcd."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
GOPATH = Path("/usr/share/gocode")  # where Debian's golang-etcd-server-dev puts its sources

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        not (shutil.which("go") and (GOPATH / "src/go.etcd.io/etcd/clientv3").exists()),
        reason="Go or etcd's packages for it are not installed",
    ),
]


@pytest.mark.timeout(600)
def test_locks_elections_queues_barriers_and_transactional_memory_work(
    address: str, tmp_path: Path
) -> None:
    program = tmp_path / "recipes"
    build = ["go", "build", "-o", str(program), str(HERE / "recipes/main.go")]
    subprocess.run(
        build, env={**os.environ, "GO111MODULE": "off", "GOPATH": str(GOPATH)}, check=True
    )
    ran = subprocess.run([program, address], capture_output=True, text=True, timeout=120)
    assert (ran.returncode, ran.stderr) == (0, "")
