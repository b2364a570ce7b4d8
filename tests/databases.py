"""Servers of PostgreSQL and MariaDB on loopback, for tests and benchmarks of the outbox."""

import glob
import importlib.util
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

from coord.testing.local_cluster import free_base_port
from coord.workers.outbox.databases import connector
from tests.waiting import until

_USER = "nobody" if os.geteuid() == 0 else None  # neither runs as root


def program(name: str) -> str | None:
    """Return the path of a server's program; Debian keeps those of PostgreSQL off the path."""
    folders = (*sorted(glob.glob("/usr/lib/postgresql/*/bin")), "/usr/sbin", os.environ["PATH"])
    return shutil.which(name, path=os.pathsep.join(folders))


def is_installed(kind: str) -> bool:
    server, driver = ("initdb", "psycopg") if kind == "postgresql" else ("mariadbd", "pymysql")
    return bool(program(server) and importlib.util.find_spec(driver))


class Database:
    """A server that can be killed and started again."""

    def __init__(self, kind: str, folder: Path) -> None:
        self.port, data = free_base_port(1) + 11, str(folder / "data")
        self._log = folder / "log"
        if kind == "postgresql":
            self.url = f"postgresql://test@127.0.0.1:{self.port}/postgres"
            create = ["initdb", "-D", data, "-U", "test", "-A", "trust", "-N", "-E", "UTF8"]
            self._command = [
                "postgres",
                "-D",
                data,
                "-p",
                str(self.port),
                "-h",
                "127.0.0.1",
                "-k",
                "",
            ]
        else:
            self.url = f"mysql://root@127.0.0.1:{self.port}/test"
            own = ["--no-defaults", f"--datadir={data}", "--innodb-log-file-size=8M"]
            create = ["mariadb-install-db", *own, "--auth-root-authentication-method=normal"]
            self._command = ["mariadbd", *own, f"--port={self.port}", "--bind-address=127.0.0.1"]
            self._command += [f"--socket={folder}/socket"]
        assert self._spawn(create).wait() == 0, self._log.read_text()
        self.start()

    def start(self) -> None:
        self._process = self._spawn(self._command)
        until(self._answers, self._log.read_text)

    @property
    def pid(self) -> int:
        return self._process.pid

    def connect(self) -> Any:
        return connector(self.url)()

    def kill(self) -> None:
        root = psutil.Process(self._process.pid)
        root.suspend()  # so that it starts no further process
        family = [*root.children(recursive=True), root]
        for each in family:
            with suppress(psutil.NoSuchProcess):
                each.kill()
        self._process.wait()

    def stop(self) -> None:
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait(60)

    def _answers(self) -> bool:
        if self._process.poll() is not None:  # the processes of the last one were still ending
            self._process = self._spawn(self._command)
        try:
            self.connect().close()
        except Exception:  # noqa: BLE001 - each driver has errors of its own
            return False
        return True

    def _spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        with self._log.open("ab") as log:
            whole = [str(program(command[0])), *command[1:]]
            return subprocess.Popen(whole, stdout=log, stderr=log, user=_USER, cwd=self._log.parent)


@contextmanager
def started_database(kind: str) -> Iterator[Database]:
    """Run a new server of "postgresql" or "mysql"."""
    with tempfile.TemporaryDirectory(prefix="coord-database-") as folder:
        if _USER:
            shutil.chown(folder, _USER)
        database = Database(kind, Path(folder))
        try:
            yield database
        finally:
            database.stop()


@contextmanager
def started_pooler(database: Database) -> Iterator[str]:
    """Run PgBouncer in transaction mode, without prepared statements; yield its URL."""
    port, config = free_base_port(1), database._log.with_name("pooler.ini")
    version = subprocess.check_output([str(program("pgbouncer")), "--version"], text=True)
    config.write_text(
        f"[databases]\npostgres = host=127.0.0.1 port={database.port} user=test\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        "auth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
        + ("max_prepared_statements = 0\n" if int(version.split(".")[1]) > 20 else "")
    )
    with database._spawn(["pgbouncer", str(config)]) as process:
        try:
            log = database._log.read_text
            until(lambda: f"listening on 127.0.0.1:{port}" in log(), log)
            yield f"postgresql://test@127.0.0.1:{port}/postgres"
        finally:
            process.kill()
