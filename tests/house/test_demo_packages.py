"""The small environment of `make demo` has every package that it needs, and enough input."""

import re
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

from coord.demo.app import BATCH_BYTES, BATCHES_MAX
from coord.demo.corpus import default_root, in_batches
from coord.demo.director import BATCHES_PER_WORKER_MIN, DemoSettings
from coord.demo.keys import Root

ROOT = Path(__file__).resolve().parents[2]
LINES = (ROOT / ".ci" / "demo-packages").read_text().splitlines()[1:]
PROGRAMS = """
import sys
sys.modules.update(dict.fromkeys(sys.argv[1:]))  # importing one of these now fails
import coord.cli.main, coord.cli.demo.command, coord.demo.member
import coord.cli.nodes.serve, coord.node.serve, coord.workers.child.__main__
"""


def name_of(requirement: str) -> str:
    return re.split(r"[^\w-]", requirement)[0].lower().replace("_", "-")


def test_demo_programs_import_with_only_the_listed_packages() -> None:
    listed = {"coord", *map(name_of, LINES)}
    others = [
        module
        for module, distributions in packages_distributions().items()
        if listed.isdisjoint(map(name_of, distributions)) and module not in sys.stdlib_module_names
    ]
    assert "cryptography" in others
    subprocess.run([sys.executable, "-c", PROGRAMS, *others], cwd=ROOT, check=True, timeout=60)


def test_a_package_is_installed_on_the_same_systems_as_by_the_distribution() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    markers = {name_of(line): line.partition(";")[2] for line in project["dependencies"]}
    for line in LINES:
        assert line.partition(";")[2] == markers.get(name_of(line), ""), line


def test_the_default_input_is_large_enough_for_the_check_of_the_killed_worker(tmp_path) -> None:
    (pattern,) = re.findall(r"DEMO_PATTERN := (.*)", (ROOT / "Makefile").read_text())
    settings = DemoSettings(Root(default_root().path, pattern), tmp_path)
    batches = in_batches("build", [settings.root], BATCH_BYTES, BATCHES_MAX)
    assert len(batches) >= BATCHES_PER_WORKER_MIN * settings.workers
