"""What a command has started ends before what it runs under is let go, whoever ends and how."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from coord.process.exits import wait_for_exit
from tests.processes import runs

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="this machine has no Linux")

HOLDER = """
import asyncio, sys
from coord.cli.recipes import command_runner
command_runner.GRACE_S = 0.5
stage = command_runner.Stage(ttl_ms=600)

async def ended():
    await asyncio.sleep(float(sys.argv[1]))

async def work():
    code = await stage.command(sys.argv[2:], {}, ended)
    return 99 if code is None else code

sys.exit(asyncio.run(stage.run(work())))
"""
STUBBORN = "trap '' TERM; echo $$; while :; do sleep 0.1; done"


def hold(folder: Path, *command: str, ends_after_s: float = 60) -> subprocess.Popen[str]:
    words = [sys.executable, "-c", HOLDER, str(ends_after_s), *command]
    pipe = subprocess.PIPE
    return subprocess.Popen(
        words, cwd=folder, stdout=pipe, stderr=pipe, text=True, start_new_session=True
    )


def pid_told(holder: subprocess.Popen[str]) -> int:
    assert holder.stdout is not None
    return int(holder.stdout.readline())


FAMILIES = {
    "a child": "sh -c 'echo $$; exec sleep 60'; true",
    "a session of its own": "setsid sh -c 'echo $$; exec sleep 60'; true",
    "an orphan": "(setsid sh -c 'echo $$; exec sleep 60' &); sleep 60",
    "one that does not listen": f'(setsid sh -c "{STUBBORN.replace("$", chr(92) + "$")}" &)'
    "; sleep 60",
}


@pytest.mark.parametrize("family", FAMILIES.values(), ids=FAMILIES)
def test_sigterm_ends_the_holder_and_all_descendants(family: str, tmp_path: Path) -> None:
    with hold(tmp_path, "sh", "-c", family) as holder:
        pid = pid_told(holder)
        holder.terminate()
        assert holder.wait(20) in (143, 137, 0)
        assert not runs(pid)


@pytest.mark.parametrize("family", FAMILIES.values(), ids=FAMILIES)
def test_killing_the_holder_ends_all_descendants(family: str, tmp_path: Path) -> None:
    with hold(tmp_path, "sh", "-c", family) as holder:
        pid = pid_told(holder)
        holder.kill()
        assert wait_for_exit(pid, 20)


def test_losing_the_hold_ends_all_descendants(tmp_path: Path) -> None:
    with hold(tmp_path, "sh", "-c", FAMILIES["an orphan"], ends_after_s=1.5) as holder:
        pid = pid_told(holder)
        assert holder.wait(20) == 99
        assert not runs(pid)


@pytest.mark.skipif(os.getuid() != 0, reason="this machine lets only root change its user")
def test_a_command_that_changes_its_user_ends_with_its_holder(tmp_path: Path) -> None:
    code = "import os, time; os.setuid(1234); print(os.getpid(), flush=True)"
    with hold(tmp_path, sys.executable, "-c", f"{code}; time.sleep(60)") as holder:
        pid = pid_told(holder)
        assert "Uid:\t1234" in Path(f"/proc/{pid}/status").read_text()
        holder.kill()
        assert wait_for_exit(pid, 20)


def test_processes_that_outlive_the_command_are_awaited_and_reported(tmp_path: Path) -> None:
    late = "(sleep 1.5; echo done >late) & echo $!; exit 3"
    with hold(tmp_path, "sh", "-c", late) as holder:
        pid = pid_told(holder)
        assert holder.wait(20) == 3
        assert (tmp_path / "late").read_text() == "done\n"
        assert holder.stderr is not None
        assert f"that it left running: {pid}" in holder.stderr.read()


LISTENING = """
import os, signal, time
heard = []
signal.signal(signal.SIGINT, lambda *_: heard.append(1))
print(os.getpid(), flush=True)
while not heard:
    time.sleep(0.05)
time.sleep(0.7)
raise SystemExit(40 + len(heard))
"""


@pytest.mark.parametrize("to_all", [False, True])
def test_the_command_gets_an_interrupt_once(to_all: bool, tmp_path: Path) -> None:
    with hold(tmp_path, sys.executable, "-c", LISTENING) as holder:
        pid_told(holder)
        if to_all:
            os.killpg(holder.pid, signal.SIGINT)  # as the terminal does
        else:
            holder.send_signal(signal.SIGINT)
        assert holder.wait(20) == 41


@pytest.mark.parametrize(
    ("command", "code"),
    [(["no such program"], 127), (["/etc"], 126), (["sh", "-c", "kill -9 $$"], 137), (["true"], 0)],
)
def test_the_exit_code_is_what_a_shell_gives(command: list[str], code: int, tmp_path: Path) -> None:
    with hold(tmp_path, *command) as holder:
        assert holder.wait(20) == code
