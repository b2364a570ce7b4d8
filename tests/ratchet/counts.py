"""Counts what coord's processes load, and what a plain job costs. No figure is a time.

The processes run in an environment of their own, which has only coord, its dependencies and those
of the console. So the counts do not depend on which other packages are installed.
"""

import json
import os
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
import venv
from collections import Counter
from contextlib import ExitStack
from functools import cache
from importlib.machinery import SourceFileLoader
from importlib.metadata import distribution
from pathlib import Path
from types import CodeType

from packaging.requirements import Requirement

from tests.waiting import TIMEOUT_S, until

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
STANDARD_LIBRARY = "standard library"

# Each process of the environment lists its modules when it exits. This imports no module itself.
PROBE = """
import atexit, os, sys

@atexit.register
def list_modules():
    with open(f"{os.getpid()}.modules", "w") as file:
        for name, module in sys.modules.copy().items():
            spec = getattr(module, "__spec__", None)
            if spec and spec.has_location and spec.origin.endswith(".py") and name != __name__:
                print(spec.name, spec.origin, file=file)
"""
SHOP = """
import os
from coord.workers import App

app = App()

@app.job
def find_child() -> int:
    return os.getpid()
"""
MEMBER = "serve --name n1 --data-dir data --affinity none"
WORKER = "worker start -A shop --slots 1 --ttl 600 --log-level debug"


class Site:
    """A folder with an environment, an application and the processes that run there."""

    def __init__(self, stack):
        self._stack = stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._python = create_environment(self.folder / "venv")
        (self.folder / "shop.py").write_text(SHOP)
        self.variables = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("COORD_", "PYTHON"))
        }
        self.variables |= {"COORD_HOME": str(self.folder), "PYTHONHASHSEED": "0"}

    def start(self, command, *ready_texts):
        """Start a command of coord, and return its process once it has logged these texts."""
        log = self.folder / f"{command.split()[0]}.log"
        output = self._stack.enter_context(log.open("w"))
        process = self._spawn("-m", "coord", *command.split(), stdout=output, stderr=output)

        def is_ready():
            assert process.poll() is None, log.read_text()
            return all(text in log.read_text() for text in ready_texts)

        until(is_ready, log.read_text, pause_s=0.05)
        return process

    def run(self, *arguments):
        """Run Python until it exits, and return its process ID and its output."""
        process = self._spawn(*arguments, stdout=subprocess.PIPE)
        output, _ = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 0, arguments
        return process.pid, output

    def read_modules(self, pid):
        """Return the file of each module that an ended process had loaded, by name."""
        lines = (self.folder / f"{pid}.modules").read_text().splitlines()
        return dict(line.split(" ", 1) for line in lines)

    def _spawn(self, *arguments, **streams):
        process = subprocess.Popen(
            [self._python, *arguments], cwd=self.folder, env=self.variables, text=True, **streams
        )
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process


def create_environment(folder):
    """Create an environment with links to what a user of the console has; return its Python."""
    venv.create(folder, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    console = project["optional-dependencies"]["console"]
    for name in {"coord", *find_distributions([*project["dependencies"], *console])}:
        installed = distribution(name)
        paths = (line.partition(",")[0] for line in installed.read_text("RECORD").splitlines())
        for entry in {path.partition("/")[0] for path in paths} - {"..", "__pycache__"}:
            if not entry.endswith(".pth"):
                (packages / entry).symlink_to(installed.locate_file(entry))
    (packages / "probe.py").write_text(PROBE)
    (packages / "checkout.pth").write_text(f"{ROOT}\nimport probe\n")
    return folder / "bin/python"


def find_distributions(requirements):
    """Yield the names of the distributions that these requirements install, some repeatedly."""
    for requirement in map(Requirement, requirements):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            yield distribution(requirement.name).name
            yield from find_distributions(distribution(requirement.name).requires or ())


def stop(process):
    process.terminate()
    assert process.wait(TIMEOUT_S) == 0
    return process.pid


def list_modules(site):
    """Run a small site, and return the modules of each of its processes."""
    client = f"ipc://{site.folder}/client"
    peer = f"ipc://{site.folder}/peer"
    addresses = f"--listen-client {client} --listen-peer {peer} --initial-cluster n1={peer}"
    member = site.start(f"{MEMBER} {addresses}", " serving ")
    site.variables["COORD_ENDPOINTS"] = client
    worker = site.start(WORKER, "became steward", "features kept")
    enqueue = f"import shop; print(shop.find_child.enqueue().result(timeout={TIMEOUT_S}))"
    producer_pid, child_pid = site.run("-c", enqueue)
    pids = {
        "importing an App": site.run("-c", "import shop")[0],
        "enqueuing and waiting": producer_pid,
        "coord job list": site.run("-m", "coord", "job", "list")[0],
        "worker": stop(worker),
        "child": int(child_pid),
        "console": stop(site.start("console --listen 127.0.0.1:0", "console at")),
        "member": stop(member),
    }
    return {process: site.read_modules(pid) for process, pid in pids.items()}


@cache
def count_compiled_bytes(name, path):
    """Unlike the size of a module's cached file, this does not depend on its path."""
    return size_of(SourceFileLoader(name, path).get_code(name))


def size_of(constant):
    """Return the bytes of the instructions, tables, names and texts in a constant of some code."""
    match constant:
        case str() | bytes():
            return len(constant)
        case tuple() | frozenset():
            return sum(map(size_of, constant))
        case CodeType():
            tables = constant.co_code, constant.co_linetable, constant.co_exceptiontable
            return size_of((tables, constant.co_names, constant.co_varnames, constant.co_consts))
    return 0


def package_of(name):
    """Return the part of a figure to which a module belongs, such as coord.workers.jobs."""
    top, *rest = name.split(".")
    if top == "coord":
        return ".".join([top, *rest[: 2 if rest[:1] == ["workers"] else 1]])
    is_standard = top in sys.stdlib_module_names or top.startswith(("_", "sitecustomize"))
    return STANDARD_LIBRARY if is_standard else top


def measure():
    """Return the figures, each with its count by package, and the modules of each process."""
    with ExitStack() as stack:
        site = Site(stack)
        job_costs = json.loads(site.run(HERE / "plain_job.py")[1])
        modules = list_modules(site)
        figures = {}
        for process, paths in modules.items():
            figures[f"{process}: modules"] = Counter(map(package_of, paths))
            sizes = figures[f"{process}: compiled bytes"] = Counter()
            for name, path in paths.items():
                sizes[package_of(name)] += count_compiled_bytes(name, path)
    for figure, by_module in job_costs.items():
        figures[figure] = Counter()
        for name, count in by_module.items():
            figures[figure][package_of(name)] += count
    return figures, modules
