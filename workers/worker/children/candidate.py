"""The first child of a new release. It stays outside the pool until it has started successfully."""

from attrs import define

from coord.client.concurrency.shield import outlasting
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.fork_servers import Preloader


@define
class Candidate:
    """A child on trial and, with preloading, the server that has forked it."""

    child: ChildProcess | None = None
    server: Preloader | None = None

    async def discard(self) -> None:
        """Kill both processes, and wait until they have ended."""
        if self.child is not None:
            self.child.kill("its release was not accepted")
        if self.server is not None:
            self.server.kill()
            await outlasting(self.server.over)
        if self.child is not None:
            await self.child.over()
