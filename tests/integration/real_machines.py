"""Machines that boot Debian with its systemd, and have real system users.

Each is a container of systemd-nspawn, on an overlay of the system that `.ci/programs` has built.
Their network leads nowhere else. Apart from the test's folder, only network namespaces and control
groups are made, and a lab removes them when it closes.
"""

import os
import shutil
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil
import pytest

from coord.testing.local_cluster import wait_for

CHECKOUT = Path(__file__).resolve().parents[2]
PROGRAMS = CHECKOUT / "build/programs"
COMMAND_S = 900
HOME = "/root"
SHELL = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME": HOME,
    "LANG": "C.UTF-8",
    "PIP_NO_INDEX": "1",
    "PIP_FIND_LINKS": "/wheels",
}
# No namespace has a wall clock of its own. This adds the seconds in a file, which all machines map.
CLOCK = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <semaphore.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
static int (*real)(clockid_t, struct timespec *);
static volatile long long *ahead_s;
int clock_gettime(clockid_t id, struct timespec *now) {
    if (!real) {
        int file = open("/lab/ahead", O_RDONLY | O_CLOEXEC);
        ahead_s = mmap(0, sizeof *ahead_s, PROT_READ, MAP_PRIVATE, file, 0);
        close(file);
        real = dlsym(RTLD_NEXT, "clock_gettime");
    }
    int failed = real(id, now);
    if (!failed && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) now->tv_sec += *ahead_s;
    return failed;
}
time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return out ? (*out = now.tv_sec) : now.tv_sec;
}
int gettimeofday(struct timeval *out, void *zone) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *out = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}
/* Some builds of Python time their locks with this. The kernel needs the deadline in real time. */
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    struct timespec real_deadline = {deadline->tv_sec - (real ? *ahead_s : 0), deadline->tv_nsec};
    return sem_clockwait(semaphore, CLOCK_REALTIME, &real_deadline);
}
"""


def _call(*words: object) -> None:
    done = subprocess.run([*map(str, words)], capture_output=True, text=True, timeout=COMMAND_S)
    assert done.returncode == 0, f"{words}: {done.stderr}"


def unpack_debian(folder: Path) -> Path:
    """Return a folder with the system; skip the test where no machine can boot."""
    if sys.platform != "linux" or os.geteuid() != 0:
        pytest.skip("this machine lets the test boot no other: that takes root on Linux")
    if "ID=debian" not in Path("/etc/os-release").read_text().split():
        pytest.skip("this machine has no sources of Debian's packages")
    may = subprocess.run(
        ["unshare", "--mount", "--net", "--pid", "-f", "true"], capture_output=True
    )
    if may.returncode or not all(os.access(each, os.W_OK) for each in _own_groups()):
        pytest.skip("this machine gives root no namespaces or control groups")
    if not ((PROGRAMS / "wheels/complete").exists() and shutil.which("systemd-nspawn")):
        pytest.skip("needs .ci/programs")
    _call("tar", "-xf", PROGRAMS / "debian.tar", "--numeric-owner", "-C", folder)
    for timer in ("apt-daily", "apt-daily-upgrade", "dpkg-db-backup", "e2scrub_all", "fstrim"):
        (folder / f"etc/systemd/system/{timer}.timer").symlink_to("/dev/null")
    (folder / "etc/resolv.conf").write_text("")
    return folder


def _own_groups() -> list[Path]:
    """Return this process's control groups in the hierarchies that systemd uses."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().split())
    found = []
    for line in Path("/proc/mounts").read_text().splitlines():
        _, at, kind, options, *_ = line.split()
        if kind == "cgroup2" or "name=systemd" in options:
            found.append(Path(at + own.get("" if kind == "cgroup2" else "name=systemd", "/")))
    return found


class RealMachine:
    """A machine, and the shell of its operator."""

    def __init__(self, lab: "Lab", name: str, layers: Sequence[Path]) -> None:
        self.name, self.folder = name, lab.folder / name
        self.layers = [self.folder / "changes", *layers]
        """Its disk, from which further machines can be made once it is off."""
        self.variables = SHELL | lab.variables
        self._lab = lab
        self._groups = [each / name for each in _own_groups()]
        self._container: subprocess.Popen[bytes] | None = None
        self._init = 0
        etc = self.layers[0] / "etc"
        for each in (etc / "systemd", self.folder / "work", self.folder / "root"):
            each.mkdir(parents=True)
        (etc / "machine-id").write_text(f"{uuid.uuid4().hex}\n")
        (etc / "hostname").write_text(f"{name}\n")
        (etc / "hosts").write_text(f"127.0.0.1 localhost {name}\n")
        variables = " ".join(f"{key}={value}" for key, value in lab.variables.items())
        (etc / "systemd/system.conf").write_text(f"[Manager]\nDefaultEnvironment={variables}\n")

    def boot(self) -> None:
        """Start it, and wait until systemd has started what is enabled."""
        root, (upper, *lower) = self.folder / "root", self.layers
        disk = f"lowerdir={':'.join(map(str, lower))},upperdir={upper},workdir={self.folder}/work"
        script = [f"mkdir -p {each}; echo $$ >{each}/cgroup.procs" for each in self._groups]
        script += [f"mount -t overlay overlay -o {disk} {root}", 'exec "$@"']
        with (self.folder / "boot.log").open("ab") as log:
            self._container = subprocess.Popen(
                [
                    *("setpriv", "--pdeathsig=TERM", "unshare", "--mount"),
                    *("sh", "-ec", "\n".join(script), "sh", "systemd-nspawn", "--boot", "--quiet"),
                    *("-D", root, "-M", self.name, "--register=no", "--keep-unit"),
                    # A console that nobody reads fills up, and then blocks systemd.
                    *("--console=read-only", "--resolv-conf=off", "--timezone=off"),
                    *("--link-journal=no", f"--network-namespace-path=/run/netns/{self.name}"),
                    *(f"--bind-ro={CHECKOUT}:/src", f"--bind-ro={PROGRAMS}/wheels:/wheels"),
                    f"--bind={self._lab.shared}:/lab",
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        container = psutil.Process(self._container.pid)

        def has_systemd() -> bool:
            assert container.status() != psutil.STATUS_ZOMBIE, Path(log.name).read_text()
            for each in container.children():
                if Path(f"/proc/{each.pid}/root/run/dbus/system_bus_socket").exists():
                    self._init = each.pid if each.name() == "systemd" else 0
            return bool(self._init)

        wait_for(has_systemd, 300, Path(log.name).read_text)
        self.call("systemctl is-system-running --wait")

    def call(self, line: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Run a line of the shell as root, with `given` as its input."""
        enter = ("nsenter", f"--target={self._init}", "-m", "-u", "-i", "-n", "-p", "-r", "-w")
        variables = (f"{name}={value}" for name, value in self.variables.items())
        return subprocess.run(
            [*enter, "env", "-i", *variables, "sh", "-ec", f"cd\n{line}"],
            input=given,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )

    def run(self, line: str, given: str = "", *, fails: bool = False) -> str:
        """Return the output of a line, or all that it says if it is meant to fail."""
        done = self.call(line, given)
        said = done.stdout + done.stderr
        assert bool(done.returncode) == fails, f"{line}: {said}\n{self.logs()}"
        return (said if fails else done.stdout).strip()

    def logs(self) -> str:
        return self.call("journalctl -u 'coord*' -n 60 --no-pager").stdout

    def file(self, path: str) -> Path:
        """Return where the test finds a file of the running machine."""
        return Path(f"/proc/{self._init}/root{path}")

    def shut_down(self) -> None:
        os.kill(self._init, signal.SIGRTMIN + 4)  # as `systemctl poweroff`
        self._wait_until_off()

    def lose_power(self) -> None:
        if self._init:
            os.kill(self._init, signal.SIGKILL)
        elif self._container is not None:
            self._container.terminate()
        self._wait_until_off()

    def _wait_until_off(self) -> None:
        if self._container is not None:
            self._container.wait(COMMAND_S)
        self._container, self._init = None, 0
        for group in self._groups:
            for folder, _, _ in os.walk(group, topdown=False):
                Path(folder).rmdir()


class Lab:
    """Machines in the network 10.0.0.0/24. Each has the folder `shared` as /lab."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.shared = folder, folder / "shared"
        self.variables: dict[str, str] = {}
        """Those of all services and shells."""
        self._stack, self._count, self._ahead_s = stack, 0, 0
        self._name = f"coord{uuid.uuid4().hex[:6]}"
        self.shared.mkdir()
        self._add_namespace(self._name)
        _call("ip", "-n", self._name, "link", "add", "hub", "up", "type", "bridge")

    def _add_namespace(self, name: str) -> None:
        _call("ip", "netns", "add", name)
        self._stack.callback(_call, "ip", "netns", "delete", name)

    def machine(self, number: int, layers: Sequence[Path]) -> RealMachine:
        """Boot one more machine at 10.0.0.NUMBER, with a copy of a disk."""
        self._count += 1
        made, port = RealMachine(self, f"{self._name}-{self._count}", layers), f"to{self._count}"
        self._add_namespace(made.name)
        peer = ("peer", "name", "eth0", "netns", made.name)
        _call(
            "ip",
            "-n",
            self._name,
            "link",
            "add",
            port,
            "up",
            "master",
            "hub",
            "type",
            "veth",
            *peer,
        )
        for link in ("lo", "eth0"):
            _call("ip", "-n", made.name, "link", "set", link, "up")
        self.give_address(made, number)
        self._stack.callback(made.lose_power)
        made.boot()
        return made

    def give_address(self, machine: RealMachine, number: int | None) -> None:
        """Take a machine's address away, and give it 10.0.0.NUMBER unless that is None."""
        _call("ip", "-n", machine.name, "address", "flush", "dev", "eth0")
        if number is not None:
            _call("ip", "-n", machine.name, "address", "add", f"10.0.0.{number}/24", "dev", "eth0")

    def use_own_clock(self) -> None:
        """Let `pass_days` act on later machines; not on systemd itself, so no timer fires."""
        (self.shared / "clock.c").write_text(CLOCK)
        _call("cc", "-shared", "-fPIC", "-o", self.shared / "clock.so", self.shared / "clock.c")
        (self.shared / "ahead").write_bytes(bytes(8))
        self.variables["LD_PRELOAD"] = "/lab/clock.so"

    def pass_days(self, days: int) -> None:
        """Move the wall clock of all machines on, at one instant."""
        self._ahead_s += days * 86_400
        with (self.shared / "ahead").open("r+b") as file:
            file.write(self._ahead_s.to_bytes(8, sys.byteorder))


@contextmanager
def opened_lab(folder: Path) -> Iterator[Lab]:
    """Yield a lab in an empty folder; afterwards, none of its machines runs."""
    with ExitStack() as stack:
        yield Lab(folder, stack)
