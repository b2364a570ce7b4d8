"""A worker as process 1 of a container: signals reach it, and nothing stays as a zombie."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

OWN_IDS = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")

PROGRAM = """
import os, signal, subprocess, sys, time
from pathlib import Path
from coord.process.init_process import stay_as_init

assert os.getpid() == 1
stay_as_init()
assert os.getppid() == 1
leave = "sleep 0.1 >/dev/null & echo $!"
left = int(subprocess.run(leave, shell=True, stdout=subprocess.PIPE).stdout)
for _ in range(200):
    if not Path(f"/proc/{left}").exists():
        break
    time.sleep(0.05)
else:
    sys.exit("a zombie stays")
signal.signal(signal.SIGTERM, lambda *_: os._exit(7))
os.kill(1, signal.SIGTERM)
time.sleep(20)
"""

TERM_DURING_IMPORT = """
import os, signal, sys
from coord.cli import main

def stop(event, arguments):
    if event == "import" and arguments[0].startswith("coord.workers"):
        os.kill(os.getpid(), signal.SIGTERM)

assert os.getpid() == 1
sys.addaudithook(stop)
main(["worker", "start", "--help"])
"""

SIGNAL_BY_NAME = """
import asyncio, os, signal
import psutil
from coord.process.init_process import stay_as_init
from coord.workers.worker.shutdown import Shutdown, Urgency, shut_down_on_signals

async def work():
    shutdown = Shutdown()
    shut_down_on_signals(shutdown)
    forwarded = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, forwarded.set)
    os.kill(1, signal.SIGUSR1)
    await forwarded.wait()
    own = psutil.Process()
    assert psutil.Process(1).name() != own.name()
    matches = [each for each in (psutil.Process(1), own) if each.cmdline() == command_line]
    assert matches == [own], matches
    own.terminate()
    await shutdown.at_least(Urgency.STOP)
    assert shutdown.urgency is Urgency.STOP
    os.kill(1, signal.SIGTERM)
    await shutdown.at_least(Urgency.NOW)

assert os.getpid() == 1
command_line = psutil.Process().cmdline()
stay_as_init()
asyncio.run(work())
"""

TITLE_IS_REFUSED = """
from coord.process import spare

def refuse(*arguments):
    raise PermissionError

spare.set_title = refuse
"""


def as_process_1(program):
    if sys.platform != "linux":
        pytest.skip("this machine has no Linux")
    try:
        able = subprocess.run([*OWN_IDS, "true"], capture_output=True, timeout=20).returncode == 0
    except FileNotFoundError:
        able = False
    if not able:
        pytest.skip("this machine gives no process ids of its own without root")
    command = [*OWN_IDS, sys.executable, "-c", program]
    found = subprocess.run(command, capture_output=True, text=True, timeout=60)
    return found.returncode, found.stderr


def test_pid_1_reaps_orphans_and_forwards_signals() -> None:
    assert as_process_1(PROGRAM) == (7, "")


def test_a_signal_by_name_misses_process_1_and_a_second_one_to_process_1_escalates():
    assert as_process_1(SIGNAL_BY_NAME) == (0, "")


def test_process_1_does_its_work_if_it_cannot_change_its_title():
    assert as_process_1(TITLE_IS_REFUSED + PROGRAM) == (7, "")


def test_process_1_ends_at_a_term_that_arrives_while_its_command_is_imported():
    assert as_process_1(TERM_DURING_IMPORT) == (143, "")
