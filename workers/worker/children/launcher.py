"""Starts the children of a worker: each as a new program, or as a fork.

With `preload`, all are forks of a server that has imported the application. Without it, the first
ones are forks of a template that has imported only coord. Whenever a server cannot fork, the child
is started as a program, which also reports a failed import as usual.

The first server is itself a fork of the worker, if that has a spare; see `coord.process.spare`.

The children import coord separately if Python has options such as `-O`, if a user's script calls
the command, or if an agent such as `opentelemetry-instrument` is loaded. They also do so if a file
in the current folder hides a module that coord uses, such as `secrets`.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from weakref import WeakKeyDictionary

from coord.client.concurrency.shield import outlasting
from coord.process.echo import Echo
from coord.process.spare import has_spare
from coord.workers.child_protocol import (
    PROGRAM_INDEX,
    DeclarationReport,
    Loaded,
    StoreDeclarations,
)
from coord.workers.errors import AppNotLoaded
from coord.workers.worker.children.candidate import Candidate
from coord.workers.worker.children.child_process import ChildOwner, ChildProcess
from coord.workers.worker.children.fork_servers import (
    ForkServer,
    Preloader,
    Template,
    log_no_preload,
    package_times,
)
from coord.workers.worker.children.forked_program import ForkedProgram
from coord.workers.worker.settings import PoolSettings


class Launcher:
    """Starts children, and owns their fork servers."""

    def __init__(self, settings: PoolSettings, owner: ChildOwner) -> None:
        self._settings = settings
        self._owner = owner
        self._echo = Echo()
        self._servers: list[Preloader] = []
        """The last one forks; the others live as long as their children."""
        self._template: Template | None = None
        self._uses_template = False
        self._keeps_template = False
        self._template_packages: dict[str, int] | None = None
        """The result of `package_times` when the template started; None if it is outdated."""
        self._child_packages: WeakKeyDictionary[ChildProcess, dict[str, int]] = WeakKeyDictionary()
        """The result of `package_times` when each child, or its fork server, started."""
        self._is_outdated = True
        self._fork_lock = asyncio.Lock()
        self._preloads = settings.preload and sys.platform == "linux"
        if settings.preload and not self._preloads:
            log_no_preload("forking is safe only on Linux")

    @asynccontextmanager
    async def first_children(self) -> AsyncIterator[None]:
        """Let the children that are started meanwhile share one import of coord.

        Later ones do not, because they would mix two releases if packages are upgraded on disk.
        """
        has_several = self._settings.process_count > 1 and sys.platform == "linux"
        self._uses_template = has_several or has_spare()
        try:
            yield
        finally:
            if not self._keeps_template:
                self._uses_template = False
                await self._end_template()

    def keep_template(self) -> None:
        """Fork later children too, so that reloads in development are quick. Call this first."""
        # Without a spare, an agent may have imported a part of the application into the template.
        self._keeps_template = has_spare()

    async def start(
        self, *, concurrent: bool, index: int = 0, is_candidate: bool = False
    ) -> ChildProcess:
        """Start a child; `owner.on_loaded` is called once it is ready, except for a candidate."""
        async with self._fork_lock:
            if (server := await self._ensure_server()) is not None:
                child = ChildProcess(
                    self._owner, self._echo, concurrent=concurrent, is_candidate=is_candidate
                )
                self._child_packages[child] = server.packages
                if await server.fork(child, index):
                    return child
        return await self._start_program(
            concurrent=concurrent, index=index, is_candidate=is_candidate
        )

    async def check_import(self) -> None:
        """Import the code on disk in a temporary process, without entering its hooks.

        Raises:
            AppNotLoaded: the import has failed.
        """
        child = await self._start_program(
            concurrent=False, index=0, is_candidate=True, skips_hooks=True
        )
        try:
            await child.imported()
            if not child.is_ready:
                raise AppNotLoaded(child.cause_of_death)
        finally:
            await Candidate(child).discard()

    async def start_candidate(self, candidate: Candidate, index: int) -> ChildProcess:
        """Start a child from the code on disk, without affecting how other children are started."""
        if self._preloads:
            candidate.server = await Preloader.start(self._settings, self._echo)
            child = ChildProcess(self._owner, self._echo, concurrent=False, is_candidate=True)
            self._child_packages[child] = candidate.server.packages
            if await candidate.server.fork(child, index):
                candidate.child = child
        if candidate.child is None:
            candidate.child = await self._start_program(
                concurrent=False, index=index, is_candidate=True
            )
        return candidate.child

    def accept(self, candidate: Candidate) -> None:
        """Start later children from the release of a candidate."""
        self._template_packages = None
        if candidate.server is not None:
            self._switch_to(candidate.server)

    async def _start_program(
        self, *, concurrent: bool, index: int, is_candidate: bool = False, skips_hooks: bool = False
    ) -> ChildProcess:
        """Start a child as a new Python process, without forking."""
        packages = package_times()
        child = await ChildProcess.start(
            self._owner,
            self._echo,
            self._settings.app,
            include=self._settings.include,
            concurrent=concurrent,
            memory_bytes_max=self._settings.child_memory_bytes_hard,
            logs_json=self._settings.logs_json,
            index=index,
            is_candidate=is_candidate,
            skips_hooks=skips_hooks or self._settings.skips_hooks,
        )
        self._child_packages[child] = packages
        return child

    async def store_declarations(
        self, application: Loaded, request: StoreDeclarations
    ) -> DeclarationReport | None:
        """Let the child that reported `application` store it; None if that child is not suitable.

        A job could delay the renewal of the release's lock, or may have changed the application.
        After an upgrade on disk, the child would import modules of another version of coord.
        """
        if self._settings.child_memory_bytes_hard or self._settings.child_memory_bytes_kill:
            return None  # the child keeps the modules that storing needs, so jobs would have less
        for child, packages in list(self._child_packages.items()):
            if child.application is application and child.is_unused and packages == package_times():
                return await child.store_declarations(request)
        return None

    async def fork_program(
        self, command: Sequence[str], variables: Mapping[str, str]
    ) -> ForkedProgram | None:
        """Run `python -m` with a command as a fork of the application; None without preloading."""
        if not self._preloads:
            return None
        program = ForkedProgram(command, variables, self._echo)
        async with self._fork_lock:
            server = await self._ensure_preloader()
            return program if await server.fork(program, PROGRAM_INDEX) else None

    def reload(self) -> None:
        """Have the application imported again for later children."""
        self._is_outdated = True

    async def close(self) -> None:
        """Kill the fork servers, and wait until they have ended."""
        for server in self._servers:
            server.kill()
        for server in self._servers:
            await outlasting(server.over)
        await self._end_template()

    async def _ensure_server(self) -> ForkServer | None:
        """Return the fork server for the next child, if any, starting it when needed."""
        if self._preloads:
            return await self._ensure_preloader()
        if self._uses_template and (packages := package_times()) != self._template_packages:
            await self._end_template()
            self._template = await Template.start(self._settings, self._echo)
            self._template_packages = packages
        return self._template

    async def _end_template(self) -> None:
        template = self._template
        self._template = None
        self._template_packages = None
        if template is not None:
            template.kill()
            await outlasting(template.over)

    async def _ensure_preloader(self) -> Preloader:
        """Return the current preloader, starting a new one if it is outdated or has died."""
        if self._is_outdated or self._servers[-1].was_lost:
            self._is_outdated = False
            self._switch_to(await Preloader.start(self._settings, self._echo))
        return self._servers[-1]

    def _switch_to(self, server: Preloader) -> None:
        """Make `server` the current preloader, and retire the others."""
        for old_server in self._servers:
            old_server.retire()
        self._servers = [
            *(old_server for old_server in self._servers if not old_server.over.done()),
            server,
        ]
