"""Keeps a backup small: deletes what has expired, and merges the logs of each past hour.

A log is deleted only if no restore within the retention needs it, or after a log that covers it has
been read back. The cleanup can therefore be killed at any time, and can run concurrently with
followers, readers and other cleanups. The next run finds the remaining work from the object names.
"""

import math
import time

from coord.backup.archive import Archive
from coord.backup.catalog import (
    HOUR_MS,
    Kind,
    ObjectName,
    expired_objects,
    mergeable,
    runs_of,
    time_text,
)
from coord.backup.description import Listing
from coord.backup.entries import Entries, merge_logs
from coord.errors import CoordError, Corruption, ProtocolError
from coord.node.report import Report
from coord.process.clock import unix_ms
from coord.protocol.codec import decode_batch

_DRAFT_MS = HOUR_MS
_SETTLED_MS = 600_000  # by then, a second follower has saved its logs of that hour too


class MaintenancePass:
    """One pass over a backup, as a follower of `cluster` has listed it."""

    def __init__(self, archive: Archive, listing: Listing, cluster: int, report: Report) -> None:
        self._archive = archive
        self._listing = listing
        self._cluster = cluster
        self._report = report

    def run(self, merge_s: float = math.inf) -> None:
        """Do it, but begin no merge after `merge_s`. Failures are only reported."""
        listing = self._listing
        # One clock that is far ahead must not empty the backup.
        now_ms = min(listing.ends[self._cluster], unix_ms())
        try:
            self._archive.delete_drafts(now_ms - _DRAFT_MS)
            self._archive.delete_records(set(listing.stored) - set(listing.records.values()))
            if not listing.fork:  # the other writer may have set the retention
                self._merge(self._expire(now_ms), now_ms, time.monotonic() + merge_s)
        except CoordError as error:  # a bucket may forbid deletes
            self._report("old objects not deleted", {"reason": str(error)})

    def _expire(self, now_ms: int) -> Listing:
        """Return what is left."""
        listing = self._listing
        retention_ms = self._listing.settings.retention_ms
        names = set(expired_objects(listing.names, self._cluster, now_ms - retention_ms))
        if not (retention_ms and names):
            return listing
        fields = {
            "objects": len(names),
            "snapshots": sum(name.kind is Kind.SNAPSHOT for name in names),
            "until": time_text(max(name.unix_ms for name in names)),
            "retention_ms": retention_ms,
        }
        self._report("deleting expired objects", fields)
        self._archive.delete(names)
        return Listing([name for name in listing.names if name not in names], listing.stored)

    def _merge(self, listing: Listing, now_ms: int, until_s: float) -> None:
        # The oldest first: if deletes are forbidden, each pass then stops at the same copy.
        runs = [*mergeable(span, now_ms - _SETTLED_MS) for span in listing.spans]
        if runs:
            self._report("merging logs", {"objects": sum(map(len, runs)), "into": len(runs)})
        for run in runs:
            if time.monotonic() >= until_s:
                return
            # The others stay as they are, for `verify` to name them or for a restore to use.
            sound = {
                log: entries_or_error
                for log, entries_or_error in self._archive.read_each(run)
                if isinstance(entries_or_error, Entries) and _has_times(entries_or_error)
            }
            for logs in runs_of(sound):
                try:
                    self._replace({log: sound[log] for log in logs})
                except Corruption as error:
                    self._report("backup is damaged", {"reason": str(error)})

    def _replace(self, run: dict[ObjectName, Entries]) -> None:
        name, entries = merge_logs(run)
        if name not in run:
            self._archive.write(name, entries)
            self._archive.read_entries(name)
        self._archive.delete(run.keys() - {name})


def _has_times(entries: Entries) -> bool:
    """Whether the entries tell their times. Otherwise only the name of their log does."""
    try:
        return all(decode_batch(payload).unix_ms for payload in entries.payloads if payload)
    except ProtocolError:  # of a newer version
        return False
