"""The processor time that a member needs to apply a job: this limits bulk jobs and restarts.

Jobs are enqueued in bulk and run on a real member. Its log is then applied to a new store. With
`--log`, another checkout can be measured on the same entries.
"""

import contextlib
import gc
import shutil
import tempfile
import time
from pathlib import Path

import click

from coord.protocol.codec import decode_batch
from coord.raft.messages import Entry, EntryKind
from coord.store.machine import Store
from coord.store.restore import SnapshotLoader
from coord.wal.disk import ReadOnlyDisk
from coord.wal.identity import read_identity
from coord.wal.reader import read_log
from coord.wal.segment import segment_numbers


def entries_of(folder: Path) -> list[Entry]:
    """Return the log of a stopped member without a snapshot."""
    with contextlib.closing(ReadOnlyDisk(str(folder))) as disk:
        stored = read_identity(disk)
        assert stored is not None
        image = read_log(disk, *stored, segment_numbers(disk)).image
    return [entry for entry in image.entries if entry.kind is EntryKind.NORMAL]


def replay(entries: list[Entry]) -> Store:
    """Do what a member does with each entry, except answering."""
    store = Store()
    for entry in entries:
        store.apply(entry.index, decode_batch(entry.payload))
        store.footprint.follow()
    return store


def seconds_of(entries: list[Entry]) -> tuple[float, float, float, bytes]:
    """Return the time to apply the entries, to save the store and to load it, and its digest."""
    began_s = time.process_time()
    store = replay(entries)
    applied_s = time.process_time()
    chunks = list(store.snapshot())
    saved_s = time.process_time()
    loader = SnapshotLoader()
    for chunk in chunks:
        loader.feed(chunk)
    loaded = loader.finish()
    loaded.footprint.follow()
    return applied_s - began_s, saved_s - applied_s, time.process_time() - saved_s, store.digest()


@click.command()
@click.option("--jobs", default=50_000, show_default=True)
@click.option("--log", type=click.Path(path_type=Path), help="Keep the log here, or use it.")
@click.option("--base-port", default=26820)
def main(jobs: int, log: Path | None, base_port: int) -> None:
    """Measure the processor time per job to apply the log, and to save and load the result."""
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        kept = log or Path(folder, "log")
        if not kept.exists():
            from benchmarks.real_jobs import run_jobs  # other checkouts may not have it

            shutil.move(run_jobs(Path(folder), base_port, jobs), kept)
        entries = entries_of(kept)
    gc.disable()  # a member hardly runs it
    *times_s, digests = zip(*[seconds_of(entries) for _ in range(5)], strict=True)
    # A job is five changes, and more if its worker puts it back.
    changes = replay(entries).footprint.changes
    for name, each_s in zip(("apply", "save", "load"), times_s, strict=True):
        click.echo(f"{name:6} {5e6 * min(each_s) / changes:5.1f} us per five changes, a job")
    click.echo(f"{len(entries):,} entries, digest {digests[0].hex()[:16]}")


if __name__ == "__main__":
    main()
