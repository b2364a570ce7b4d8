"""coord's jobs on three durable nodes, and on this machine's own store.

On three nodes every step is on two disks before it is acknowledged. The machine's own store starts
with the first program that needs it, and has every step on its disk.
"""

import os
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

import coord
from benchmarks.jobs.job_systems.system import WORKERS, Pids
from benchmarks.support.coord_cluster import CoordCluster
from benchmarks.support.cpu_time import family
from coord.testing.local_cluster import free_base_port

BASE_PORT = 0  # any free one


class CoordJobs:
    """JobSystem over coord."""

    name = "coord"
    module = "benchmarks.jobs.job_systems.coord_app"
    options: tuple[str, ...] = ()
    """More of `coord up`'s options."""

    def __init__(self) -> None:
        self._cluster: CoordCluster | None = None
        self._worker: subprocess.Popen[bytes] | None = None

    def start(self, folder: Path) -> None:
        """See JobSystem: one worker of four child processes, as one would have for four cores."""
        self.serve(folder)
        coord_app = import_module(self.module)
        self._app, self._argument = coord_app.app, coord_app.argument
        self._jobs: dict[str, Any] = {"noop": coord_app.noop, "small_io": coord_app.small_io}
        self._client = coord.connect()
        with (folder / "worker.log").open("wb") as log:
            self._worker = subprocess.Popen(
                [
                    *(sys.executable, "-m", "coord.cli", "worker", "start"),
                    *("-A", f"{self.module}:app", "-c", str(WORKERS)),
                ],
                stdout=log,
                stderr=log,
            )
        self.result(self.enqueue("noop", 0))
        self.forget()

    def serve(self, folder: Path) -> None:
        """Start what keeps the jobs, where programs find it that name no endpoint."""
        self._cluster = CoordCluster(folder, BASE_PORT or free_base_port(3), options=self.options)
        self._cluster.start()
        os.environ["COORD_ENDPOINTS"] = self._cluster.endpoints

    def nodes(self) -> tuple[int, ...]:
        """Return the processes that keep the jobs."""
        assert self._cluster is not None
        return tuple(int(node["pid"]) for node in self._cluster.nodes)

    def end_serving(self) -> None:
        """End them."""
        if self._cluster is not None:
            self._cluster.stop()

    def enqueue(self, job: str, number: int) -> Any:
        """See JobSystem."""
        return self._jobs[job].enqueue(self._argument(number))

    def enqueue_bulk(self, job: str, count: int) -> None:
        """See JobSystem."""
        made = self._jobs[job]
        self._app.enqueue_many(map(made.call, map(self._argument, range(count))))

    def result(self, handle: Any) -> object:
        """See JobSystem."""
        return handle.result(timeout=60)

    def results(self, wanted: int) -> int:
        """See JobSystem."""
        found = self._client.get("coord/queue/default/done/", prefix=True, count_only=True)
        return int(found.count)

    def forget(self) -> None:
        """See JobSystem."""
        self._client.delete("coord/queue/default/done/", prefix=True)

    def pids(self) -> Pids:
        """See JobSystem."""
        assert self._worker is not None
        return Pids(family(self._worker.pid), self.nodes())

    def stop(self) -> None:
        """See JobSystem."""
        if self._worker is not None:
            self._worker.terminate()
            self._worker.wait()
            self._client.close()
            self._app.close()
        self.end_serving()


class EmbeddedJobs(CoordJobs):
    """JobSystem over coord, with no cluster set up by anybody."""

    name = "embedded"

    def serve(self, folder: Path) -> None:
        """See CoordJobs."""
        os.environ.pop("COORD_ENDPOINTS", None)
        os.environ["COORD_HOME"] = str(folder / "home")

    def nodes(self) -> tuple[int, ...]:
        """See CoordJobs: the store's lock names its process."""
        return (int(Path(os.environ["COORD_HOME"], "lock").read_text()),)

    def end_serving(self) -> None:
        """See CoordJobs."""
        subprocess.run([sys.executable, "-m", "coord.cli", "embedded", "stop"], check=True)


class RealisticJobs(EmbeddedJobs):
    """The same with an application of the usual kind."""

    name = "realistic"
    module = "benchmarks.jobs.job_systems.realistic_app"
