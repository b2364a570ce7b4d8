"""An installation on the virtual clock, with faults that a test can begin and repair.

Jobs, schedules, the doctor and the monitors are real. The members' statuses are made up.
"""

from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from unittest import mock

from coord.doctor.cluster_facts import ClusterFacts
from coord.doctor.members import Member
from coord.protocol.requests import BackupStatus, MachineStatus
from coord.workers import App, AsyncFlow, AsyncKit, PipelineBuilder, ProblemStore, Snooze
from coord.workers.alerts.check import run_check
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.alerts.receivers.pagers import Pager
from coord.workers.doctor.run_health import read_run_health
from simulation.jobs.harness.samples import status

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
PERIOD_MS = 4 * HOUR_MS  # of the schedule
DEADLINE_MS = 5 * MINUTE_MS
CHECKS = 3  # that confirm a change, a minute apart
EXCEPTIONS = {
    "provider": ConnectionError,
    "key": PermissionError,
    "address": ValueError,
    "HTTP": OSError,
}


class Chat:
    """One copy's way to the receiver. If it is broken, other copies check while it waits."""

    def __init__(self, site):
        self.id = self.label = "receiver"
        self.site = site
        self.is_broken = False

    async def send(self, message):
        await self.connect()
        self.site.messages.append(message)

    async def connect(self):
        if self.is_broken:
            await self.site.finish_round()
        if self.is_broken or self.site.is_receiver_down:
            raise ConnectionError("timed out")


class Paging(Chat, Pager):
    """The same for a pager, at which only a request that opens an incident reaches a person."""

    def __init__(self, site):
        Chat.__init__(self, site)
        self.key_of_url = self.prefix_of_url = site.key_of_url
        self._space = b""
        self._service = SimpleNamespace(body_maxlen=10_000)

    send = Pager.send

    async def _open(self, key, message):
        await self.connect()
        if key not in self.site.incidents:
            self.site.incidents[key] = message.items[0]
            self.site.messages.append(message)

    async def _close(self, key):
        await self.connect()
        self.site.incidents.pop(key, None)


class Site:
    """`messages` has what has reached a person, and `incidents` what is open in the pager."""

    def __init__(self, is_pager, key_of_url):
        self.is_pager = is_pager
        self.key_of_url = key_of_url
        self.messages = []
        self.incidents = {}
        self.copies = []
        self.is_receiver_down = False
        self.run_error = ""
        self.is_hanging = False
        self.streak = []  # the runs that have failed since the last success
        self.disk = ""
        self.is_powerless = False
        self.backups_stopped = {}  # since when, by host
        app = App()

        def fail(error: str) -> None:
            raise EXCEPTIONS[error.partition(" ")[0]](error)

        @app.job(queue="etl", max_attempts=1)
        async def load() -> None:
            if self.run_error:
                fail(self.run_error)
            if self.is_hanging:
                raise Snooze(after=60)
            if not self.is_retrying:
                self.streak.clear()

        async def book(error: str) -> None:
            fail(error)

        @app.job(queue="orders", max_attempts=1, total_limit=600)
        async def order(flow: AsyncFlow, error: str) -> None:
            if not error:  # it reaches its time limit
                flow.undo(book, error)
                await flow.wait("never")
            await flow.step(book, error)

        self.is_retrying = False
        self.functions = {
            name: app.job(queue="mail", name=name, max_attempts=1)(fail)
            for name in ("send", "charge")
        }
        self.functions["order"] = order
        sync = PipelineBuilder("sync")
        sync.stage(load)()
        self.upload = PipelineBuilder("upload", keep="25m")
        self.upload.stage(load)()
        app.periodic("0 */4 * * *", sync.build(), finish_by=DEADLINE_MS / 1000)
        self.kit = AsyncKit(app, start="2026-01-07T08:10")

    @property
    def now(self):
        return self.kit.now_unix_ms

    def start_copy(self):
        receiver = (Paging if self.is_pager else Chat)(self)
        heartbeat = mock.Mock()
        settings = MonitorSettings(interval_ms=MINUTE_MS, heartbeat=heartbeat)
        monitor = Monitor(self.kit.store.places, [receiver], settings)
        self.copies.append(SimpleNamespace(monitor=monitor, receiver=receiver, ping=heartbeat.ping))

    async def stop_copy(self, copy):
        self.copies.remove(copy)
        await copy.monitor.resign()

    async def check(self, is_unchanged=False):
        """Let a minute pass, and each copy process one check. Return the new messages.

        If the caller has changed nothing since the last check, its result is reused to save time.
        """
        known = len(self.messages)
        self.kit.store.job_space.timer.advance(MINUTE_MS)
        if self.now % PERIOD_MS < DEADLINE_MS + MINUTE_MS:  # otherwise no work is due
            await self.kit.run()
            is_unchanged = False
        if not is_unchanged:
            self.last_check = await run_check(self.kit.store)
        self._round = list(self.copies)
        await self.finish_round()
        return self.messages[known:]

    async def finish_round(self):
        while self._round:
            copy = self._round.pop(0)
            copy.ping.reset_mock()
            await copy.monitor.notify(self.kit.store, self.last_check)

    async def fail_jobs(self, function, error, count=1):
        jobs = [await self.functions[function].enqueue_async(error) for _ in range(count)]
        await self.kit.run()
        return [job.id for job in jobs]

    async def pass_deadline(self):
        await self.kit.advance(ms=PERIOD_MS - self.now % PERIOD_MS + DEADLINE_MS + MINUTE_MS)

    async def fail_run(self, error):
        self.run_error = error
        await self.pass_deadline()
        self.run_error = ""
        pipeline, _ = (await read_run_health(self.kit.store.job_space)).failed[0]
        self.streak.append(pipeline)
        return pipeline

    async def retry_run(self, pipeline):
        self.is_retrying = True
        await self.kit.pipelines.retry(pipeline)
        await self.kit.run()
        self.is_retrying = False

    async def acknowledge(self, subject):
        problems = ProblemStore(self.kit.store)
        found = await problems.list()
        await problems.acknowledge([each for each in found if each.about.startswith(subject)])

    async def examine_members(self, *args):
        backups = tuple(
            BackupStatus(
                (), "/backups", host, 1, self.backups_stopped.get(host, self.now), self.now
            )
            for host in ("n1", "n3")
        )
        disk = {"disk_free_bytes": 2**27, "disk_reserve_bytes": 2**26} if self.disk else {}
        if self.disk == "full":
            disk["machine"] = MachineStatus(troubles=(("no_space", 60_000),))
        members = [
            Member(
                f"c{n}", status(n, unix_ms=self.now, backups=backups, **(disk if n == 2 else {}))
            )
            for n in (1, 2, 3)
        ]
        if self.is_powerless:
            members[2] = Member("c3", error="timed out")
        return tuple(members), ClusterFacts()


def open_long_session(open_session, *args, **options):
    return open_session(ttl="30d")


@asynccontextmanager
async def open_site(copies=1, is_pager=False, key_of_url=""):
    site = Site(is_pager, key_of_url)
    with mock.patch("coord.workers.doctor.facts._examine_members", site.examine_members):
        async with site.kit:
            # Renewing the senders' short leases for days would take most of the time.
            client = site.kit.store.client
            client.session = partial(open_long_session, client.session)
            for _ in range(copies):
                site.start_copy()
            try:
                yield site
            finally:
                for copy in list(site.copies):
                    await site.stop_copy(copy)
