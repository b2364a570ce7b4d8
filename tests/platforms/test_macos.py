"""What differs on macOS. On a Mac these tests use the system itself, on Linux the mask."""

import os
import signal

import psutil
import pytest

from coord.process.exits import wait_for_exit
from coord.testing.local_cluster import free_base_port
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration
COORD = ("-m", "coord.cli")
WORKER = (*COORD, "worker", "start", "-A", "shop:app", "-c", "1")
HOUR = "3600"
SHOP = """
import os, subprocess
from coord.workers import App

app = App(space=os.environ.get("SPACE", "shop/"))

@app.job
def double(number: int) -> int:
    return 2 * number

@app.job(exclusive=True)
def hang() -> None:
    program = subprocess.Popen(["sleep", "600"])
    with open("pids", "w") as pipe:
        print(os.getpid(), program.pid, file=pipe)
    sum(range(10**12))  # keeps the interpreter's lock
"""


def until(process, words):
    """Return the first line of a process that has some words."""
    said = []
    for line in process.stdout:
        if words in line:
            return line
        said.append(line)
    raise AssertionError("".join(said))


def hanging_job(mac, *options, **environment):
    """Return a worker, and the ids of its child and of a program, while a job runs them."""
    (mac.folder / "shop.py").write_text(SHOP)
    mac.run("-c", "import os, shop; os.mkfifo('pids'); shop.hang.enqueue()")
    worker = mac.start(*WORKER, *options, **environment)
    return worker, list(map(int, (mac.folder / "pids").read_text().split()))


def test_the_mask_hides_linux_from_coord_alone(mac):
    script = """
import os, select, sys
__package__ = "coord"
print(sys.platform, hasattr(select, "epoll"), hasattr(os, "fdatasync"), os.path.exists("/proc/1"))
"""
    assert mac.run("-c", script) == "darwin False False False\n"


def test_the_kernel_is_not_taken_for_a_program_of_the_caller(mac):
    script = """
import os, psutil, subprocess
from coord.process.process_table import is_cleaning_up
if 0 not in psutil.pids():  # unlike Linux, macOS lists its kernel as a running process 0
    pids = psutil.pids
    create = psutil.Process.__init__
    psutil.pids = lambda: [0, *pids()]
    psutil.Process.__init__ = lambda self, pid: create(self, pid or os.getppid())
if os.getpgid(0) != os.getpid():
    os.setpgid(0, 0)
print(is_cleaning_up(os.getpid()))
with subprocess.Popen(["cat"], stdin=subprocess.PIPE):
    print(is_cleaning_up(os.getpid()))
"""
    assert mac.run("-c", script) == "False\nTrue\n"


def test_a_cluster_with_tls_runs_a_job_and_ends_with_its_killed_parent(mac):
    base = free_base_port(3)
    options = ("--data-dir", "data", "--base-port", str(base), "--auto-tls", "--peer-auto-tls")
    up = mac.start(*COORD, "up", "--nodes", "3", *options)
    mac.environment["COORD_ENDPOINTS"] = f"tls://127.0.0.1:{base + 12}"
    mac.environment["COORD_INSECURE_SKIP_TLS_VERIFY"] = "true"
    until(up, "leads")
    (mac.folder / "shop.py").write_text(SHOP)
    mac.start(*WORKER)
    assert mac.run("-c", "import shop; print(shop.double.enqueue(21).result(60))") == "42\n"
    assert mac.run(*COORD, "lock", "door", "--", "echo", "inside") == "inside\n"
    nodes = psutil.Process(up.pid).children()
    up.kill()
    assert [wait_for_exit(node.pid, TIMEOUT_S) for node in nodes] == [True] * 3


def test_the_embedded_store_starts_in_a_long_folder_and_stops(mac):
    home = mac.folder / ("h" * max(105 - len(f"{mac.folder}//client"), 1))  # fits only on Linux
    mac.environment["COORD_HOME"] = str(home)
    try:
        assert mac.run(*COORD, "put", "greeting", "hello").endswith("OK\n")
    finally:
        assert "stopped process" in mac.run(*COORD, "embedded", "stop")


def test_a_killed_worker_takes_a_stuck_child_and_its_programs_along(mac, cluster):
    mac.environment |= {"COORD_ENDPOINTS": cluster.endpoints, "SPACE": "killed/"}
    worker, pids = hanging_job(mac)
    worker.kill()
    assert [wait_for_exit(pid, TIMEOUT_S) for pid in pids] == [True, True]


def test_a_worker_that_wakes_ends_the_exclusive_job_that_others_may_have(mac, cluster):
    if not mac.is_masked:
        pytest.skip("this machine does not sleep on demand")
    mac.environment |= {"COORD_ENDPOINTS": cluster.endpoints, "SPACE": "woken/"}
    worker, pids = hanging_job(mac, "--ttl", "600", MASK_SLEEP_S=HOUR)
    # Only the worker's clock jumps, so a running member would confirm the claim.
    os.kill(cluster.pid("n1"), signal.SIGSTOP)
    try:
        worker.send_signal(signal.SIGPROF)
        assert [wait_for_exit(pid, TIMEOUT_S) for pid in pids] == [True, True]
    finally:
        os.kill(cluster.pid("n1"), signal.SIGCONT)


def test_the_holder_of_a_lock_that_wakes_ends_its_command_and_what_that_started(mac, cluster):
    if not mac.is_masked:
        pytest.skip("this machine does not sleep on demand")
    command = ("sh", "-c", "sleep 600 & echo started $!; wait")
    holder = mac.start(
        *COORD, "lock", "door", "--ttl", "600", "--", *command,
        COORD_ENDPOINTS=cluster.endpoints, MASK_SLEEP_S=HOUR,
    )  # fmt: skip
    program = int(until(holder, "started").split()[1])
    holder.send_signal(signal.SIGPROF)
    *_, cause, last = holder.communicate(timeout=TIMEOUT_S)[0].splitlines()
    assert "the process was suspended" in cause
    assert last == "coord: the lock was lost"
    assert wait_for_exit(program, 0)


def test_an_alarm_rings_when_the_machine_wakes_after_its_time(mac):
    if not mac.is_masked:
        pytest.skip("this machine does not sleep on demand")
    script = """
import asyncio, masked_kqueue
from coord.client.clock import Alarm, boot_s

async def main():
    rung = asyncio.Event()
    Alarm(asyncio.get_running_loop(), rung.set).set(boot_s() + 600)
    masked_kqueue.sleep_machine(3600)
    await asyncio.wait_for(rung.wait(), 30)

asyncio.run(main())
"""
    mac.run("-c", script)


def test_the_log_and_its_folder_are_flushed_from_the_drive(mac):
    script = """
import fcntl
from coord.wal.disk import RealDisk

disk, asked = RealDisk("data"), []
fcntl.fcntl = lambda fd, command: asked.append(command)
disk.create("log").write_durable(0, [b"acknowledged"])
disk.sync_directory()
print(asked)
"""
    assert mac.run("-c", script) == "[51, 51]\n"  # F_FULLFSYNC


def test_the_limit_of_open_files_is_raised_to_what_the_system_takes(mac):
    script = """
import resource
from coord.transport.zmtp import raise_file_limit

hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))
print(raise_file_limit() >= (10_240 if hard < 0 else min(hard, 10_240)))
"""
    assert mac.run("-c", script) == "True\n"


def test_a_forked_child_closes_no_file_that_has_the_number_of_a_kqueue(mac):
    script = """
import os
from coord.transport.kqueue import Kqueue

queue = Kqueue()
number = queue.fileno()
if os.fork() == 0:
    os.dup2(1, number)
    queue.close()
    os.write(number, b"still open")
    os._exit(0)
os.wait()
"""
    assert mac.run("-c", script) == "still open"


def test_a_limit_that_macos_would_ignore_is_refused(mac):
    words = ("worker", "start", "-A", "shop:app", "--child-memory-hard", "1G")
    assert "use --child-memory-max" in mac.run(*COORD, *words, code=2)


def test_a_store_that_does_not_sync_says_so_and_outlives_its_process(mac):
    try:
        said = mac.run(*COORD, "put", "a", "b", COORD_EMBEDDED_UNSAFE_NO_FSYNC="1")
        assert "writes are not synced" in said
        assert "--unsafe-no-fsync" in (mac.folder / "home" / "node.log").read_text()
        node = psutil.Process(int((mac.folder / "home" / "lock").read_text()))
        node.kill()
        assert wait_for_exit(node.pid, TIMEOUT_S)
        assert mac.run(*COORD, "get", "a").endswith("a\nb\n")
    finally:
        mac.run(*COORD, "embedded", "stop")
