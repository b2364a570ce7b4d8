"""The pages for operators and the files in deploy/ say the same, and name options there are."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest

from coord.cli.nodes.serve import serve

ROOT = Path(__file__).resolve().parents[2]
FILES = ROOT / "deploy"
OPTIONS = {
    option
    for parameter in serve.params
    if isinstance(parameter, click.Option)
    for option in parameter.opts
}


def test_the_readme_names_every_script() -> None:
    scripts = [file.name for file in FILES.glob("scripts/*.sh")]
    page = (FILES / "README.md").read_text()
    assert [name for name in scripts if f"[{name}](scripts/{name})" not in page] == []


@pytest.mark.parametrize("script", sorted(FILES.glob("scripts/*.sh")), ids=lambda file: file.stem)
def test_the_shell_understands_every_script(script: Path) -> None:
    done = subprocess.run(["sh", "-n", str(script)], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def test_no_script_writes_the_operators_settings() -> None:
    scripts = FILES.glob("scripts/*.sh")
    assert [file.name for file in scripts if re.search(r">\s*\S*/etc/", file.read_text())] == []


def test_unit_uses_valid_options_and_does_not_restart_a_removed_member() -> None:
    unit = (FILES / "systemd/coord@.service").read_text()
    (command,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    program, name, *options = shlex.split(command)
    assert (Path(program).name, name) == ("coord", "serve")
    assert {option for option in options if option.startswith("--")} - OPTIONS == set()
    assert "\nRestartPreventExitStatus=2\n" in unit


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    for file in (*FILES.glob("systemd/*.service"), *FILES.glob("systemd/*.timer")):
        # systemd looks whether the program is there.
        (tmp_path / file.name).write_text(
            file.read_text().replace("/opt/coord/bin/coord ", f"{sys.executable} ")
        )
    units = [str(file) for file in sorted(tmp_path.iterdir())]
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def test_container_file_references_exist() -> None:
    lines = [line for line in (FILES / "Containerfile").read_text().splitlines() if line[0] != "#"]
    steps = [line.split(" ", 1) for line in lines]
    settings = [what.partition("=")[0] for step, what in steps if step == "ENV"]
    settings.remove("PATH")
    settings.remove("COORD_EMBEDDED_NO_CREATE")
    assert ["ENV", "COORD_EMBEDDED_NO_CREATE=1"] in steps
    names = {
        f"--{name.removeprefix('COORD_SERVE_').lower().replace('_', '-')}" for name in settings
    }
    assert names
    assert names - OPTIONS == set()
    told = {step: what for step, what in steps}
    assert json.loads(told["ENTRYPOINT"]) == ["coord", "serve"]
    (port,) = (what.rpartition(":")[2] for _, what in steps if "SERVE_LISTEN_HTTP=" in what)
    assert f"'localhost', {port})" in json.loads(told["HEALTHCHECK"].removeprefix("CMD "))[2]
