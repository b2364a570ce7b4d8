"""coord as others install it: from a wheel, a source archive, a git URL; beside anybody's folders.

Each environment is new and sees the dependencies of this one, so nothing is fetched.
"""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from importlib.metadata import distribution
from pathlib import Path

import attrs
import pytest

from coord.testing.local_cluster import started_cluster

pytestmark = pytest.mark.integration

ROOT = Path(__file__).resolve().parents[3]
OWN = ("workers", "recipes", "transport")
SHOP = """
from importlib import import_module
from importlib.util import find_spec

import coord
from coord.workers import App

app = App()

@app.job
def add(a: int, b: int) -> str:
    return f"{a + b} {where()}"

def where() -> str:
    names = ("recipes", "transport", "workers")
    own = [find_spec(name) is not None and import_module(name).MINE for name in names]
    return f"{own} {'site-packages' in coord.__file__}"

if __name__ == "__main__":
    print(add.enqueue(1, 2).result(timeout=30))
"""


@attrs.frozen
class Installed:
    """An environment that coord was installed into."""

    folder: Path

    @property
    def site_packages(self) -> Path:
        return Path(sysconfig.get_path("purelib", vars={"base": str(self.folder)}))

    def files(self) -> dict[str, bytes | None]:
        """Return what was installed, without the notes on how; None stands for a link."""
        paths = [*self.site_packages.rglob("*"), self.folder / "bin" / "coord"]
        return {
            str(path.relative_to(self.folder)): (
                None if path.is_symlink() else path.read_bytes().replace(bytes(self.folder), b"")
            )
            for path in paths
            if path.is_symlink() or path.is_file()
            if path.suffix != ".pyc" and path.name not in ("RECORD", "direct_url.json")
        }

    def command(self, *words: str) -> list[str]:
        return [str(self.folder / "bin" / words[0]), *words[1:]]

    def run(self, *words: str, folder: Path, **environment: str) -> str:
        done = subprocess.run(
            self.command(*words), cwd=folder, env=os.environ | environment, capture_output=True,
            text=True, timeout=110,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()


def _copied(folder: Path) -> Path:
    """Return a repository with the project's files as they are now, links as links."""
    listed = subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    for name in listed.stdout.splitlines():
        if (ROOT / name).exists():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name, follow_symlinks=False)
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-C", str(folder))
    git += ("-c", "core.compression=0")
    for words in (("init", "--quiet"), ("add", "."), ("commit", "--quiet", "-m", "All")):
        subprocess.run([*git, *words], check=True)
    return folder


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return _copied(tmp_path_factory.mktemp("source"))


@pytest.fixture(scope="module")
def installed(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Installed:
    return _install("wheel", source, tmp_path_factory.mktemp("environment"))


def _install(way: str, source: Path, folder: Path, *more: str) -> Installed:
    """Install coord one way, with nothing fetched from anywhere."""
    what = f"git+file://{source}"
    if way != "git":
        build = [sys.executable, "-m", "hatchling", "build", "-t", way, "-d", str(folder / "dist")]
        subprocess.run(build, cwd=source, check=True, capture_output=True)
        (archive,) = (folder / "dist").iterdir()
        what = str(archive)
    made = Installed(folder)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", made.folder], check=True)
    (made.site_packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    options = ("--quiet", "--no-deps", "--no-build-isolation", "--ignore-installed", *more)
    python = str(made.folder / "bin" / "python")
    subprocess.run(
        [sys.executable, "-m", "pip", "--python", python, "install", *options, what], check=True
    )
    return made


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("node"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture(params=[True, False], ids=["own folders", "no folders"])
def project(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """Return the folder of a program, with or without packages named like our subpackages."""
    for name in OWN if request.param else ():
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("MINE = True\n")
    return tmp_path


def test_one_package_is_installed_all_of_it_real_files(installed: Installed) -> None:
    found = {path.name for path in installed.site_packages.iterdir()} - {"dependencies.pth"}
    version = distribution("coord").version
    assert found == {"coord", f"coord-{version}.dist-info"}
    assert [path for path in installed.site_packages.rglob("*") if path.is_symlink()] == []


@pytest.mark.parametrize("way", ["sdist", "git"])
def test_the_other_ways_install_the_same_files_as_the_wheel(
    way: str, source: Path, installed: Installed, tmp_path: Path
) -> None:
    files, expected = _install(way, source, tmp_path, "--no-compile").files(), installed.files()
    assert set(files) == set(expected)
    assert [name for name in files if files[name] != expected[name]] == []


def test_a_worker_and_a_program_run(installed: Installed, project: Path, endpoints: str) -> None:
    (project / "shop.py").write_text(SHOP)
    has_own = (project / "workers").exists()
    assert _worked(installed, project, "shop", endpoints) == f"3 {[has_own] * 3} True"


def _worked(installed: Installed, project: Path, module: str, endpoints: str) -> str:
    """Run a worker of `module`'s application, then the module itself; return what that printed."""
    environment = os.environ | {"COORD_ENDPOINTS": endpoints}
    start = installed.command("coord", "worker", "start", "-A", f"{module}:app", "-c", "1")
    worker = subprocess.Popen(start, cwd=project, env=environment)
    try:
        return installed.run("python", f"{module}.py", folder=project, COORD_ENDPOINTS=endpoints)
    finally:
        worker.terminate()
        worker.wait(30)


@pytest.mark.parametrize("project", [True], ids=["own folders"], indirect=True)
def test_installed_package_completes_the_index_demo(
    installed: Installed, project: Path, tmp_path: Path
) -> None:
    corpus = tmp_path / "corpus"
    corpus.mkdir()
    for number in range(20):
        (corpus / f"{number}.txt").write_text(f"common word{number}\n" * 100)
    options = ("--nodes", "1", "--workers", "2", "--victim", "none", "-w", "json")
    told = installed.run(
        "coord", "demo", "index", "--corpus", str(corpus), *options, folder=project
    )
    assert json.loads(told)["complete"]
