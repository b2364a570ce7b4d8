"""Restores a continuous backup to random revisions, after faults of follower, leader and storage.

    python -m benchmarks.backup.backup_drill         # a folder
    python -m benchmarks.backup.backup_drill --s3    # moto on loopback; needs moto[server] and s3fs
    python -m benchmarks.backup.backup_drill --seeds 500    # see backup_incidents.py

Each restored store must have the hash that the cluster reports for that revision.
"""

import argparse
import asyncio
import contextlib
import logging
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import click

import coord.aio
from benchmarks.backup.backup_incidents import Incident
from coord.backup import replay
from coord.backup.archive import Archive
from coord.testing.local_cluster import LocalProcesses, free_base_port, started_cluster

# Frequent snapshots, so that a restarted member has older entries only in its spool.
NODE_OPTIONS = ("--restart", "--history-revisions=0", "--snapshot-log-bytes=1048576")
ROUNDS = 3
TIMEOUT_S = 60


class Folder:
    """A folder that can disappear."""

    def __init__(self, parent: Path) -> None:
        self.place = str(parent / "backup")

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Take the storage away during the block."""
        os.rename(self.place, f"{self.place}.away")
        yield
        os.rename(f"{self.place}.away", self.place)


class Bucket:
    """A bucket of moto, whose server can stop."""

    place = "s3://drill/backup"

    def __init__(self) -> None:
        self._port = free_base_port(1) + 11
        endpoint = f"http://127.0.0.1:{self._port}"
        os.environ.update(
            AWS_ENDPOINT_URL=endpoint,
            FSSPEC_S3_ENDPOINT_URL=endpoint,
            AWS_ACCESS_KEY_ID="dummy",
            AWS_SECRET_ACCESS_KEY="dummy",
            AWS_EC2_METADATA_DISABLED="true",
            AWS_MAX_ATTEMPTS="1",
            no_proxy="127.0.0.1",
        )
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        self._start()
        import fsspec

        fsspec.filesystem("s3", endpoint_url=endpoint).mkdir("drill")

    def _start(self) -> None:
        from moto.server import ThreadedMotoServer  # type: ignore[import-not-found]

        self._server = ThreadedMotoServer("127.0.0.1", self._port, verbose=False)
        self._server.start()

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Take the storage away during the block."""
        self._server.stop()
        yield
        self._start()


async def write(client: coord.aio.Client, luck: random.Random) -> None:
    """Put, claim, delete and let leases expire for some seconds, with many revisions per entry."""
    for _ in range(6):
        lease = (await client.grant(ttl=2)).lease
        keys = [f"ready/{luck.randrange(200)}" for _ in range(20)]
        await asyncio.gather(*(client.put(key, luck.randbytes(30) * 200) for key in keys))
        with contextlib.suppress(coord.Refused):  # the lease has ended
            await client.claim("ready/", "taken/", lease, limit=3)
        await client.delete(f"ready/{luck.randrange(20)}", prefix=True)
        await asyncio.sleep(0.5)


@contextlib.contextmanager
def killed_afterwards(command: list[str]) -> Iterator[None]:
    """Run the follower during the block, which it must survive."""
    with subprocess.Popen(command) as process:
        try:
            yield
            assert process.poll() is None, "the follower has ended"
        finally:
            process.kill()


async def kill_leader(client: coord.aio.Client, cluster: LocalProcesses) -> None:
    """Kill the leader; `coord up` starts it again."""
    (name,) = (each.name for each in (await client.members()).members if each.role == "leader")
    pid = cluster.pid(name)
    assert pid is not None
    os.kill(pid, signal.SIGKILL)


async def drill(
    cluster: LocalProcesses, storage: Folder | Bucket, key_file: Path, restores: int
) -> dict[int, bytes]:
    """Write during the faults; return the cluster's hashes of random revisions."""
    luck = random.Random()
    follow = [sys.executable, "-m", "coord.cli", "backup", "follow", storage.place]
    follow += [f"--endpoints={cluster.endpoints}", f"--encryption-key-file={key_file}"]
    once = [*follow, "--once", f"--timeout={TIMEOUT_S}"]
    async with coord.aio.connect(cluster.endpoints, timeout=TIMEOUT_S) as client:
        await asyncio.to_thread(subprocess.check_call, once)
        for _ in range(ROUNDS):
            revision = (await client.put("round")).revision
            with killed_afterwards([*follow, "--interval=1"]):
                await saved_after(client, revision)
                await write(client, luck)
                await kill_leader(client, cluster)
                await write(client, luck)
                with storage.outage():
                    await write(client, luck)
                await write(client, luck)
            await write(client, luck)
            await kill_leader(client, cluster)
        last = (await client.put("end")).revision
        await asyncio.to_thread(subprocess.check_call, once)
        revisions = luck.sample(range(1, last + 1), restores)
        return {each: (await client.hash_state(revision=each)).digest for each in revisions}


async def saved_after(client: coord.aio.Client, revision: int) -> None:
    """Wait until the follower has stored its position."""
    positions = client.watch("coord-backup/", prefix=True, start_revision=revision)
    async with asyncio.timeout(2 * TIMEOUT_S), positions:
        async for batch in positions:  # a declaration comes before the first one
            if any(b'"index":' in event.kv.value for event in batch.events):
                return


def run_incidents(seeds: range) -> int:
    """Run seeded incidents, and print what happened in them; return the number that failed."""
    counts, failed = Counter[str](), 0
    for seed in seeds:
        with tempfile.TemporaryDirectory() as name:
            incident = Incident(seed, Path(name))
            try:
                incident.run()
            except (AssertionError, coord.CoordError) as error:
                click.echo(f"seed {seed}: {error!r}")
                failed += 1
        counts += incident.counts
    click.echo(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))
    click.echo(f"{len(seeds) - failed} of {len(seeds)} runs have kept the rules")
    return failed


def main() -> int:
    """Run the drill; the exit code is 1 if a hash differs, or the backup has a fault."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--s3", action="store_true")
    parser.add_argument("--restores", type=int, default=200)
    parser.add_argument("--seeds", type=int, help="run so many seeded incidents instead")
    parser.add_argument("--first-seed", type=int, default=0)
    options = parser.parse_args()
    if options.seeds:
        return min(run_incidents(range(options.first_seed, options.first_seed + options.seeds)), 1)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        storage = Bucket() if options.s3 else Folder(folder)
        (folder / "key").write_bytes(key := os.urandom(32))
        with started_cluster(folder, options=NODE_OPTIONS) as cluster:
            hashes = asyncio.run(drill(cluster, storage, folder / "key", options.restores))
        archive = Archive(storage.place, key)
        spans = replay.list_spans(archive)
        faults = list(replay.verify(archive, archive.listing()))
        click.echo("\n".join([*map(str, spans), *faults, f"{len(archive.names())} objects"]))
        equal = sum(
            replay.keys_hash(replay.restore(archive, revision=revision).store) == digest
            for revision, digest in hashes.items()
        )
    click.echo(f"{equal} of {len(hashes)} restores have the hash of their revision")
    return int(bool(faults) or equal < len(hashes))


if __name__ == "__main__":
    sys.exit(main())
