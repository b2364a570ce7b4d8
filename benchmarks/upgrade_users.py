"""A cluster with the users and roles of 0.3.0 is upgraded member by member; nobody is locked out.

After each step, clients of both versions work as every user. Then the administrator follows the
upgrade notes, and changes the password of the running worker.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from benchmarks import upgrade_users_app
from coord.simulation.chaos.node_fleet import NodeFleet
from coord.testing.local_cluster import stop

NAMES = ("n1", "n2", "n3")
NEW = Path(__file__).parents[1]
PATIENCE_S = 300


class Drill:
    """Runs the programs of either version in a folder that has the passwords and the logs."""

    def __init__(self, fleet: NodeFleet, folder: Path, old: Path) -> None:
        self.fleet, self.folder, self.old = fleet, folder, old

    def python(self, code: Path, words: str) -> str:
        """Run a program of a checkout to its end, and return its output."""
        command, env = [sys.executable, *words.split()], self._environment(code, "root")
        return subprocess.check_output(
            command, cwd=self.folder, env=env, text=True, timeout=PATIENCE_S
        )

    def coord(self, code: Path, words: str) -> None:
        """Run a command as root."""
        self.python(code, f"-m coord.cli {words} --timeout 60")

    @contextmanager
    def worker(self, code: Path) -> Iterator[None]:
        """Run a worker, which must live until the end of the block."""
        words = "-m coord.cli worker start -A shop:app -Q mail -c 1"
        command, env = [sys.executable, *words.split()], self._environment(code, "worker")
        with (self.folder / "worker.log").open("ab") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)
        try:
            yield
            assert process.poll() is None, "the worker has ended"
        finally:
            stop(process)

    def check(self, stage: str, reach: str) -> None:
        """Work as every user with both versions; `reach` is what the enqueuer of mail sees."""
        for code in (self.old, NEW):
            assert self.python(code, "shop.py").strip() == reach, (stage, code)
        click.echo(f"{stage}: all users work with both versions; web reads {reach}")

    def set_up(self) -> None:
        """Create the cluster and its users with the old version."""
        shutil.copy(upgrade_users_app.__file__, self.folder / "shop.py")
        (users := self.folder / "users").mkdir()
        for name in (*upgrade_users_app.USERS, "worker"):
            (self.folder if name == "web" else users).joinpath(name).write_text(f"pw-{name}")
        for name in NAMES:
            self.fleet.run_code(name, self.old)
        self.fleet.found(*NAMES)
        self.fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
        self.coord(self.old, "auth set-up users")
        self.coord(self.old, "role add web --like enqueuer --queue mail")
        self.coord(self.old, "user add web --role web --new-password-file web")

    def upgrade(self) -> None:
        """Go through all stages."""
        with self.worker(self.old):
            for name in NAMES:
                self.fleet.stop(name)
                self.fleet.run_code(name, None)
                self.fleet.start(name)
                self.coord(NEW, f"get any --endpoints {self.fleet.client(name)}")
                self.check(f"{name} is new", "all queues")
        with self.worker(NEW):
            self.check("the worker is new", "all queues")
            self.coord(NEW, "role add web --like enqueuer --queue mail --replace")
            (self.folder / "users/worker").write_text("pw-renewed")
            self.coord(NEW, "user passwd worker --new-password-file users/worker")
            self.check("a role and a password are replaced", "its queue")
        for log in self.folder.glob("*.log"):
            for text in ("pw-", "Traceback", "permission denied"):
                assert text not in log.read_text(), f"{log.name} contains {text!r}"

    def _environment(self, code: Path, user: str) -> dict[str, str]:
        return os.environ | {
            "PYTHONPATH": str(code),
            "COORD_ENDPOINTS": self.fleet.endpoints(),
            "COORD_USER": user,
            "COORD_PASSWORD_FILE": str(self.folder / "users" / user),
        }


@click.command()
@click.argument("old", type=click.Path(exists=True, file_okay=False, path_type=Path))
def main(old: Path) -> None:
    """Upgrade a cluster with users from OLD, a checkout of 0.3.0."""
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        drill = Drill(NodeFleet(Path(folder)), Path(folder), old.resolve())
        try:
            drill.set_up()
            drill.upgrade()
        except BaseException:
            for log in drill.folder.glob("*.log"):
                click.echo(f"{log.name}: {log.read_text()[-1500:]}", err=True)
            raise
        finally:
            drill.fleet.end()


if __name__ == "__main__":
    main()
