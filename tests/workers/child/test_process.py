"""What a job changes in its process is undone, also if that is its only change."""

import subprocess
import sys

import pytest

SCRIPT = """
import ctypes, locale, os, signal, sys, time
from coord.workers.child.capture import JobLogs, StandardStreams
from coord.workers.child.process import ProcessState

def state():
    os.umask(umask := os.umask(0))
    streams = [(each, each.errors) for each in (sys.stdout, sys.stderr)]
    return (
        dict(os.environ), time.tzname, signal.getsignal(signal.SIGHUP), os.getcwd(), umask,
        locale.setlocale(locale.LC_ALL), streams, os.fstat(1).st_ino,
    )

libc, logs = ctypes.CDLL(None), JobLogs()
process, before = ProcessState(logs, StandardStreams(logs)), state()
for change in sys.argv[1:]:
    exec(change)
    assert state() != before, change
    for _ in range(2):  # undoing it is a change, too
        process.restore()
        assert state() == before, change
"""
CHANGES = (
    "os.environ['NEW'] = '1'",
    "del os.environ['KEPT']",
    "os.environb.update({b'KEPT': b'2'})",
    "os.environ.clear()",
    "os.environ = {**os.environ, 'NEW': '1'}",
    "os.environ['TZ'] = 'ABC-3'; time.tzset()",
    "signal.signal(signal.SIGHUP, print)",
    "sys.stdout.reconfigure(errors='strict')",
    "libc.chdir(b'/')",
    "libc.umask(0o123)",
    "libc.setlocale(locale.LC_ALL, b'C')",
    "libc.dup2(os.open(os.devnull, os.O_WRONLY), 1)",
)


@pytest.mark.integration
def test_each_change_is_undone_also_those_of_native_code(tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT, *CHANGES],
        cwd=tmp_path,
        env={"KEPT": "1"},  # without a locale, Python chooses one with UTF-8
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
