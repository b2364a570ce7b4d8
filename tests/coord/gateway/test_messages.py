"""What `make proto` builds, and what is told where the extra is missing."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def test_the_built_messages_are_those_of_the_proto_files() -> None:
    check = [sys.executable, str(ROOT / ".ci/build_proto.py"), "--check"]
    ran = subprocess.run(check, capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stderr) == (0, "")


def test_a_missing_extra_is_named(tmp_path: Path) -> None:
    (tmp_path / "hpack.py").write_text("raise ModuleNotFoundError('none', name='hpack')")
    ran = subprocess.run(
        [sys.executable, "-m", "coord.cli", "gateway", "--endpoints", "127.0.0.1:1"],
        capture_output=True,
        text=True,
        check=False,
        env={"PYTHONPATH": str(tmp_path), "PATH": "/usr/bin:/bin"},
    )
    assert ran.returncode == 2
    assert ran.stderr == (
        "coord: the gateway needs more packages: pip install h11 hpack protobuf wsproto\n"
    )
