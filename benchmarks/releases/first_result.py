"""The time from an empty environment to the result of a first job, for each way to install.

    python -m benchmarks.releases.first_result python3.15

Packages come from the installers' caches if they are there. A git URL installs what is committed.
"""

import itertools
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import click

ROOT = Path(__file__).resolve().parents[2]
SHOP = """
from coord.workers import App

app = App()

@app.job
def double(number: int) -> int:
    return 2 * number
"""


def _run(*words: object, **options) -> str:
    return str(subprocess.check_output(list(map(str, words)), text=True, **options))


def first_result(python: str, uv: Path | None, source: str, folder: Path) -> tuple[float, float]:
    """Return the seconds to install, and those from there to the result."""
    began_s, scripts = time.perf_counter(), folder / "venv" / "bin"
    if uv is None:
        _run(python, "-m", "venv", scripts.parent)
        _run(scripts / "pip", "install", "-qq", source)
    else:
        _run(uv, "venv", "-q", "--python", python, scripts.parent)
        _run(uv, "pip", "install", "-q", "--python", scripts / "python", source)
    installed_s = time.perf_counter()
    (folder / "shop.py").write_text(SHOP)
    environment = {**os.environ, "COORD_HOME": str(folder / "home")}
    for name in ("COORD_ENDPOINTS", "PYTHONDONTWRITEBYTECODE"):
        environment.pop(name, None)
    start = [f"{scripts}/coord", "worker", "start", "-A", "shop:app", "--log-level", "error"]
    with subprocess.Popen(start, cwd=folder, env=environment, stderr=subprocess.DEVNULL) as worker:
        try:
            ask = "import shop; print(shop.double.enqueue(21).result(timeout=60))"
            assert _run(scripts / "python", "-c", ask, cwd=folder, env=environment) == "42\n"
            return installed_s - began_s, time.perf_counter() - installed_s
        finally:
            worker.terminate()
            worker.wait()
            _run(scripts / "coord", "embedded", "stop", env=environment)


@click.command()
@click.argument("pythons", nargs=-1, required=True)
def main(pythons: tuple[str, ...]) -> None:
    """Install coord with pip and uv, from a wheel and from git, for each of PYTHONS."""
    with tempfile.TemporaryDirectory(prefix="coord-first-") as scratch:
        tools = Path(scratch)
        _run(sys.executable, "-m", "pip", "install", "-qq", "--target", tools, "uv")
        _run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tools, cwd=ROOT)
        sources = {"wheel": str(next(tools.glob("*.whl"))), "git": f"git+file://{ROOT}"}
        installers = {"pip": None, "uv": tools / "bin" / "uv"}
        for python, installer, source in itertools.product(pythons, installers, sources):
            with tempfile.TemporaryDirectory(dir=scratch) as folder:
                took_s = first_result(python, installers[installer], sources[source], Path(folder))
            click.echo(
                f"{_run(python, '--version').strip():15}{installer:4}{source:6}"
                f"install {took_s[0]:5.1f} s   first result {took_s[1]:4.1f} s"
            )


if __name__ == "__main__":
    main()
