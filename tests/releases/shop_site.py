"""Runs the recorded application of a release, its workers and commands, with any version."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.testing.local_cluster import stop

ROOT = Path(__file__).resolve().parents[2]
PREVIOUS_COMMIT = "c4a842b9"
PREVIOUS = ROOT / "tests/golden/releases/0.13.0"
PATIENCE_S = 200
_WITH_CHEAP_HASHES = """
import runpy, coord.auth.scram
coord.auth.scram.ITERATIONS = 4096
runpy.run_module("coord.cli", run_name="__main__", alter_sys=True)
"""


def extract_previous(folder: Path, commit: str = PREVIOUS_COMMIT) -> Path | None:
    """Put the code of an earlier release into a folder; None if the history lacks it."""
    command = ["git", "archive", commit, "coord", "recipes", "transport", "workers"]
    packed = subprocess.run(command, cwd=ROOT, capture_output=True)
    if packed.returncode:
        return None
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed.stdout, check=True)
    return folder


class ShopSite:
    """A folder with `shop.py`. Each method takes the checkout whose code it runs."""

    def __init__(self, folder: Path, endpoints: str, release: Path = PREVIOUS) -> None:
        self.folder, self.endpoints = folder, endpoints
        shutil.copy(release / "shop.py", folder)

    def shop(self, code: Path, step: str):
        """Run a step of the application, and return its result."""
        return json.loads(self._python(code, "shop.py", step))

    def coord(self, code: Path, *words: str | Path) -> str:
        """Run a command, and return its output."""
        return self._python(code, "-m", "coord.cli", *map(str, words))

    def set_passwords(self, code: Path, *words: str) -> None:
        """Run a command that sets passwords, so that many log-ins cost little."""
        self._python(code, "-c", _WITH_CHEAP_HASHES, *words)

    @contextmanager
    def running(self, code: Path, *words: str, user: str = "root") -> Iterator[None]:
        """Run a command, which must live until the end of the block."""
        command, env = [sys.executable, "-m", "coord.cli", *words], self._environment(code, user)
        with (self.folder / f"{words[0]}.log").open("ab") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)
        try:
            yield
            assert process.poll() is None, f"{words[0]} of {code} has ended"
        except BaseException as error:
            error.add_note(Path(log.name).read_text()[-3000:])
            raise
        finally:
            stop(process)

    def worker(self, code: Path, name: str, *options: str):
        queues = "default,batch,mail,load,shelves,sales,pushes,greetings"
        words = ("worker", "start", "-A", "shop", "-Q", queues, "-c", "1")
        return self.running(code, *words, "-n", name, "--ttl", "60", *options, user="worker")

    def effects(self) -> list[str]:
        return sorted((self.folder / "effects").read_text().splitlines())

    def _python(self, code: Path, *arguments: str) -> str:
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=self.folder,
            env=self._environment(code, "root"),
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _environment(self, code: Path, user: str) -> dict[str, str]:
        environment = os.environ | {"PYTHONPATH": str(code), "COORD_ENDPOINTS": self.endpoints}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each process compiles the release
        if (password := self.folder / "users" / user).exists():
            environment |= {"COORD_USER": user, "COORD_PASSWORD": password.read_text()}
        return environment
