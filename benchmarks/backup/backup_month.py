"""Measures a continuous backup of 30 days in a real S3 server: SeaweedFS, on loopback.

    python -m benchmarks.backup.backup_month    # as this version leaves it
    python -m benchmarks.backup.backup_month --every 120 --old ../coord-0.5.0

Needs Linux, s3fs, and `weed` on the PATH (conda-forge's seaweedfs). The backup is written directly:
one put every few seconds, and a snapshot each day. With --old, no log is merged at first. That
checkout is measured, then the first run of this one, which merges, and then this one again. Each
run of a follower finds an expired day. Its cluster is a stand-in that makes the same entries.
"""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import attrs
import click

# Only what 0.5.0 has too, because this file also runs there.
from coord.backup import archive as objects
from coord.backup import replay
from coord.backup.catalog import Kind, ObjectName
from coord.backup.follower import (  # type: ignore[attr-defined]
    Entries,
    Follower,
    OperatorRequests,
    last_link,
)
from coord.protocol.codec import client_frames, decode_batch, encode_batch
from coord.protocol.frames import Budget, WriteFrame
from coord.protocol.requests import LogReply, Put
from coord.store.dedup import INTERNAL_WRITER
from coord.store.state_machine import Store
from coord.testing.local_cluster import free_base_port, stop, wait_for

PLACE = "s3://backups/month"
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
STEP_S = 0.5  # of the follower; it is not counted as a pause


@attrs.define
class History:
    """The log of a cluster, and as much of its client as a follower needs between snapshots."""

    start_ms: int
    every_ms: int
    end: int
    """The last entry of the backup that is written directly; later ones are a millisecond apart."""
    index: int = 0

    def unix_ms(self, index: int) -> int:
        return self.start_ms + min(index, self.end) * self.every_ms + max(index - self.end, 0)

    def payloads(self, first: int, last: int) -> tuple[bytes, ...]:
        def payload(index: int) -> bytes:
            put = Put(b"key/%03d" % (index % 1000), b"%0100d" % index)
            frame = client_frames.encode(WriteFrame(INTERNAL_WRITER, 0, 1, (put,)))
            return encode_batch(0, (frame,), Budget(), self.unix_ms(index))

        return tuple(map(payload, range(first, last + 1)))

    def name(self, first: int, last: int, size_bytes: int, kind: Kind) -> ObjectName:
        return ObjectName(1, 1, first, last, self.unix_ms(last), last + 1, size_bytes, kind)

    def statuses(self) -> dict[str, Any]:
        """Return no members, so that none shares a disk with the backup."""
        return {}

    def read_log(self, first: int = 0, _endpoint: str | None = None) -> LogReply:
        payloads = self.payloads(first, self.index) if first else ()
        return LogReply(1, 1, self.index, self.index + 1, self.unix_ms(self.index), 1, 1, payloads)

    def put(self, _key: bytes, _value: bytes) -> None:
        """Take the follower's position."""

    def objects(self, *, is_merged: bool) -> Iterator[tuple[ObjectName, bytes | Entries]]:
        """Yield the backup up to `end`."""
        store, first, link = Store(), 1, None
        for last in range(1, self.end + 1):
            store.apply(last, decode_batch(self.payloads(last, last)[0]))
            has_snapshot = last % (DAY_MS // self.every_ms) == 1
            hour, following = (self.unix_ms(each) // HOUR_MS for each in (last, last + 1))
            is_past = hour < (self.unix_ms(self.end) - HOUR_MS // 6) // HOUR_MS
            if is_merged and is_past and hour == following and not has_snapshot:
                continue
            payloads = self.payloads(first, last)
            name = self.name(first, last, sum(map(len, payloads)), Kind.LOG)
            yield name, Entries(1, payloads, link)
            first, link = last + 1, last_link(payloads, first)
            if has_snapshot:
                data = b"".join(store.snapshot(has_history=False))
                snapshot = self.name(last, last, len(data), Kind.SNAPSHOT)
                yield snapshot.part(0), data
                yield snapshot, Entries(1, (), link)


def follow(history: History, days: int) -> dict[str, float]:
    """Start a follower, and let it save until it has done its upkeep."""
    archive, saved_s, processor_s = objects.Archive(PLACE), list[float](), list[float]()
    write = archive.write

    def timed(name: ObjectName, content: bytes | Entries) -> None:
        write(name, content)
        if threading.current_thread() is threading.main_thread():
            saved_s.append(time.monotonic())
            processor_s.append(time.process_time())

    archive.write = timed  # type: ignore[method-assign]
    client: Any = history
    follower = Follower(client, archive, OperatorRequests(days * DAY_MS), lambda *_: None)
    began_s, before_s, pause = time.monotonic(), time.process_time(), threading.Event()
    while len(saved_s) < 3 or any(each.name == "backup upkeep" for each in threading.enumerate()):
        history.index += 1
        follower.step()
        getattr(follower, "start_tidying", int)()
        pause.wait(STEP_S)
    return {
        "index": history.index,
        "start s": saved_s[0] - began_s,
        "start CPU s": processor_s[0] - before_s,
        "upkeep s": saved_s[-1] - saved_s[0],
        "upkeep CPU s": processor_s[-1] - processor_s[0],
        "longest pause s": max(after - before for before, after in pairwise(saved_s)) - STEP_S,
    }


def measure(what: str, history: History, days: int) -> dict[str, float]:
    """Do one thing in this process."""
    if what == "follow":
        return follow(history, days)
    archive, began_s, before_s = objects.Archive(PLACE), time.monotonic(), time.process_time()
    listing = archive.listing()
    if what == "verify":
        assert not (faults := list(replay.verify(archive, listing))), faults
    else:
        assert replay.restore(archive, listing).store.revision == listing.spans[-1].last_revision
    return {
        "s": time.monotonic() - began_s,
        "CPU s": time.process_time() - before_s,
        "objects": len(listing.names),
    }


@contextmanager
def started_s3(folder: str) -> Iterator[None]:
    """Run SeaweedFS with an empty bucket, and point the clients of this environment at it."""
    import fsspec

    base, log = free_base_port(2), Path(folder, "weed.log")
    ports = iter(base + 10 * node + kind for node in (1, 2) for kind in (1, 2, 3, 4))
    command = ["weed", "server", "-s3", f"-dir={folder}", "-ip=127.0.0.1", "-s3.port.iceberg=0"]
    command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=1024", "-volume.max=16"]
    for part in ("s3", "master", "volume", "filer"):
        command += [f"-{part}.port={next(ports)}", f"-{part}.port.grpc={next(ports)}"]
    os.environ.update(
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{base + 11}",
        FSSPEC_S3_ENDPOINT_URL=f"http://127.0.0.1:{base + 11}",
        AWS_ACCESS_KEY_ID="benchmark",
        AWS_SECRET_ACCESS_KEY="benchmark",
        AWS_EC2_METADATA_DISABLED="true",
        no_proxy="127.0.0.1",
    )
    with log.open("wb") as output:
        server = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        wait_for(lambda: "Start Seaweed S3 API" in log.read_text(), 120, log.read_text)
        fsspec.filesystem("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"]).mkdir("backups")
        yield
    finally:
        stop(server)


@click.command(help=__doc__)
@click.option("--days", default=30, help="Of the backup.")
@click.option("--every", default=5, help="Seconds between two logs.")
@click.option("--old", type=click.Path(exists=True), help="A checkout of 0.5.0.")
@click.option("--part", type=(str, int, int, int), hidden=True)
def main(days: int, every: int, old: str | None, part: tuple[str, int, int, int] | None) -> None:
    """See the module."""
    if part:
        found = measure(part[0], History(part[1], every * 1000, *part[2:]), days)
        status = Path("/proc/self/status").read_text()  # `getrusage` counts the parent's peak too
        found["MiB"] = int(status.partition("VmHWM:")[2].split()[0]) / 1024
        click.echo(json.dumps(found))
        return
    here = str(Path(__file__).parents[2])
    runs = [("old", old or ""), ("this, first run", here)] * bool(old) + [("this", here)]
    # It ends shortly before the next snapshot, when a restore has most to read.
    length_ms = (days + len(runs) + 1) * DAY_MS - HOUR_MS
    start_ms, end = int(time.time() - 3600) * 1000 - length_ms, length_ms // 1000 // every
    history, index = History(start_ms, every * 1000, end), end
    with tempfile.TemporaryDirectory() as folder, started_s3(folder):
        archive = objects.Archive(PLACE)
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda each: archive.write(*each), history.objects(is_merged=not old)))
        for left, (label, checkout) in zip(reversed(range(len(runs))), runs, strict=True):
            for what in ("follow",) if "first" in label else ("follow", "restore", "verify"):
                command = [sys.executable, "-P", __file__, "--part", what]
                command += map(str, (start_ms, end, index))
                command += [f"--days={days + left}", f"--every={every}"]
                answer = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": checkout})
                index = (found := json.loads(answer)).pop("index", index)
                figures = (f"{value:.1f} {name}" for name, value in found.items())
                click.echo(f"{label}, {what}: {', '.join(figures)}; load {os.getloadavg()[0]:.0f}")


if __name__ == "__main__":
    main()
