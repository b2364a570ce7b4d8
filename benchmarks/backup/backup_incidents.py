"""The seeded part of the backup drill: what operators do to a backup, in virtual time.

Real members, followers and checks run in one process, on a real folder. The rules:

- What a follower calls saved is restored exactly at once, or the restore names a second writer.
- Each such point stays restorable for the retention, or the next check reports a fault.
- No restore gives other data than the point had, and no check reports a fault without a cause.
- The step that a check names ends its faults.
"""

import contextlib
import random
import shutil
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

import attrs

from coord.backup import replay
from coord.backup.archive import Archive
from coord.backup.catalog import Kind, ObjectName
from coord.backup.check import check, check_with_cluster
from coord.backup.description import Record
from coord.backup.entries import Entries
from coord.backup.follower import Follower
from coord.backup.keeper import RETENTION_MS, OperatorRequests
from coord.client import ops
from coord.errors import Corruption, ErrorCode, Misuse, NotDone, error_from
from coord.protocol import limits
from coord.protocol import requests as op
from coord.protocol.frames import ReadFrame, ReadReply
from coord.raft.messages import Entry, HardState, Membership, SnapshotMeta
from coord.store.snapshots.restart import renumbered, restarted
from coord.store.snapshots.revision_clock import clock_revision
from coord.wal.interfaces import Recovered
from simulation.cluster.harness.lone_node import CLUSTER, InstantStorage, LoneNode

DAY_MS = 86_400_000
STEPS = 24
_RESTORED_INDEX = 1_000
_REFUSALS = (Corruption, Misuse, NotDone)


class Killed(BaseException):
    """The command ends here."""


class MortalArchive(Archive):
    """Kills its command before one of the changes."""

    changes_left = -1

    def _change(self) -> None:
        self.changes_left -= 1
        if self.changes_left == -1:
            raise Killed

    def write(self, name: ObjectName, content: bytes | Entries) -> None:
        """See Archive."""
        self._change()
        super().write(name, content)

    def write_record(self, record: Record) -> None:
        """See Archive."""
        self._change()
        super().write_record(record)

    def delete(self, names: Collection[ObjectName]) -> None:
        """See Archive."""
        for name in sorted(names, key=lambda name: name.kind is not Kind.SNAPSHOT):
            self._change()
            super().delete([name])


@attrs.frozen
class Folder:
    """What a member starts from."""

    cluster: int
    snapshot: tuple[bytes, ...] = ()
    entries: tuple[Entry, ...] = ()
    next_seq: int = 1


class Member:
    """A cluster of one, and the calls of a client that a backup makes."""

    def __init__(self, incident: Incident, folder: Folder) -> None:
        self._incident, self._first = incident, folder
        self.cluster = folder.cluster
        storage = InstantStorage()
        meta = SnapshotMeta(_RESTORED_INDEX, 1, Membership((1,))) if folder.snapshot else None
        term = folder.entries[-1].term if folder.entries else int(bool(meta))
        storage.recovered = Recovered(HardState(term, 0, 0), meta, folder.entries)
        storage.open_snapshot = lambda: iter(folder.snapshot)  # type: ignore[method-assign]
        self._lone = LoneNode(storage, folder.next_seq, cluster=folder.cluster, lineage=CLUSTER)
        self._lone.node.parts.host_stats.unix_ms = lambda: incident.unix_ms

    def folder(self) -> Folder:
        """Return a copy of its data folder."""
        core, index = self._lone.node.core, self._lone.node.parts.applier.index
        entries = tuple(core.entries(core.first_index, index, limits.MIB))
        return attrs.evolve(self._first, entries=entries, next_seq=self._lone.next_seq)

    def write(self, request: op.WriteOp) -> Any:
        """Return the reply, a millisecond later."""
        self._incident.unix_ms += 1
        return _checked(self._lone.write(request)[0])

    def read(self, request: op.ReadOp) -> Any:
        """Return the reply."""
        frame = self._lone.ask(ReadFrame(1, False, (request,)))[-1]
        assert isinstance(frame, ReadReply)
        return _checked(frame.replies[0])

    def put(self, key: bytes, value: bytes) -> Any:
        """See Client."""
        return self.write(op.Put(key, value))

    def txn(self, success: list[op.TxnOp]) -> Any:
        """See Client."""
        return self.write(op.Txn((), tuple(success)))

    def get(self, key: bytes, *, prefix: bool = False) -> Any:
        """See Client."""
        return self.read(ops.get(key, prefix=prefix))

    def status(self) -> Any:
        """See Client."""
        return self.read(op.Status())

    def statuses(self) -> dict[str, Any]:
        """Return no members, so that none shares a disk with the backup."""
        return {}

    def read_log(self, first: int = 0, _endpoint: str | None = None) -> Any:
        """See Client."""
        return self.read(op.ReadLog(first))

    def snapshot_part(self, snapshot: int, part: int, _endpoint: str | None) -> Any:
        """See Client."""
        return self.read(op.SnapshotNext(snapshot, part))


def _checked(reply: op.Reply) -> op.Reply:
    if isinstance(reply, op.ErrorReply):
        raise error_from(ErrorCode(reply.code), reply.detail)
    return reply


@attrs.frozen
class Point:
    """What a follower has called saved, with the cluster's own hash."""

    end: ObjectName
    digest: bytes


class Incident:
    """One seeded run; `run` raises AssertionError if a rule is broken."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.unix_ms = 1_700_000_000_000
        self.counts: Counter[str] = Counter()
        self._luck = random.Random(seed)
        self._place, self._copy = folder / "backup", folder / "copy"
        self._archive = MortalArchive(str(self._place))
        self._archive.set_up()
        self._clusters = iter(range(CLUSTER + 1, CLUSTER + 2 + STEPS))
        self._production = Member(self, Folder(CLUSTER))
        self._drills: list[Member] = []
        self._old_folder: Folder | None = None
        self._points: list[Point] = []
        self._retention_ms = self._shortest_ms = RETENTION_MS
        self._has_cause = False

    def run(self) -> None:
        """Draw the steps."""
        weights = {
            self._work: 8,
            self._follow: 6,
            self._other_retention: 1,
            self._killed_follower: 3,
            self._drill: 2,
            self._restore: 1,
            self._set_member_back: 1,
            self._set_backup_back: 1,
            self._lose_object: 3,
        }
        self._saved(self._production)
        for step in self._luck.choices(list(weights), list(weights.values()), k=STEPS):
            self.unix_ms += self._luck.choice([5_000, 60_000, DAY_MS // 2, 3 * DAY_MS])
            step()
        self._check()

    def _work(self) -> None:
        for member in (self._production, *self._drills):
            for _ in range(self._luck.randrange(1, 6)):
                key = b"key/%d" % self._luck.randrange(12)
                is_put = self._luck.random() < 0.8
                member.write(
                    op.Put(key, self._luck.randbytes(9)) if is_put else op.DeleteRange(key)
                )

    def _follow(self) -> None:
        self._saved(self._production)

    def _other_retention(self) -> None:
        self._saved(self._production, OperatorRequests(self._luck.choice([2, 30]) * DAY_MS))

    def _killed_follower(self) -> None:
        self._archive.changes_left = self._luck.randrange(5)
        try:
            self._saved(self._production)
        except Killed:
            self.counts["killed commands"] += 1
        self._archive.changes_left = -1

    def _drill(self) -> None:
        if (not self._drills or self._luck.random() < 0.3) and (copy := self._restored()):
            self._drills = [copy]
            self.counts["drills"] += 1
            if self._luck.random() < 0.3:
                self._follow()
        self._has_cause = True
        for member in self._drills:
            self._saved(member)

    def _restore(self) -> None:
        self._check()
        if copy := self._restored():
            self._production, self._old_folder = copy, None
            self.counts["restores"] += 1
            self._saved(copy)

    def _restored(self) -> Member | None:
        try:
            store = replay.restore(self._archive, cluster=self._production.cluster).store
        except _REFUSALS:
            return None
        pieces = restarted(store.snapshot(has_history=False))
        revision = clock_revision(store.revision, self.unix_ms)
        chunks = tuple(renumbered(pieces, revision, _RESTORED_INDEX))
        self.unix_ms += 1_000
        return Member(self, Folder(next(self._clusters), chunks))

    def _set_member_back(self) -> None:
        if self._old_folder is None:
            self._old_folder = self._production.folder()
            self._production = Member(self, self._old_folder)
            return
        self._check()
        self._production, self._old_folder = Member(self, self._old_folder), None
        self.counts["folders set back"] += 1
        for _ in range(self._luck.randrange(12)):
            self._work()
        if not self._saved(self._production):  # it is told to restore the backup
            self._production = self._restored() or self._production
            self._saved(self._production)

    def _set_backup_back(self) -> None:
        if not self._copy.exists():
            shutil.copytree(self._place, self._copy)
            return
        self._check()
        shutil.rmtree(self._place)
        self._copy.rename(self._place)
        self._retention_ms = self._shortest_ms  # the copy has its own
        self.counts["folders set back"] += 1
        self._has_cause = True
        self._check()

    def _lose_object(self) -> None:
        self._check()
        for name in self._luck.sample(sorted(self._archive.names()), 1):
            file = self._place / str(name)
            if self._luck.random() < 0.5:
                file.unlink()
            else:
                file.write_bytes(
                    file.read_bytes()[: self._luck.randrange(file.stat().st_size + 1) - 1]
                )
        self.counts["missing or cut objects"] += 1
        self._has_cause = True
        self._check()

    def _saved(self, member: Member, wishes: OperatorRequests = OperatorRequests()) -> bool:  # noqa: B008
        """Run `backup follow --once`; return whether it has called its end saved."""
        client: Any = member
        follower = Follower(client, self._archive, wishes, self._note)
        try:
            end = follower.step()
            follower.tidy()
        except Misuse:
            self.counts["refused followers"] += 1
            return False
        except Killed:
            self._forget_expired()
            raise
        self._retention_ms = wishes.retention_ms or self._retention_ms
        self._forget_expired()
        point = Point(end, member.read(op.HashState(end.revision)).digest)
        newest = replay.restore(self._archive, cluster=member.cluster)
        assert replay.keys_hash(newest.store) == point.digest, "saved, but not restorable"
        with contextlib.suppress(Misuse) if follower.fork else contextlib.nullcontext():
            assert replay.restore(self._archive).cluster == member.cluster, "a restore has guessed"
        self._has_cause |= bool(follower.fork)
        self._points.append(point)
        self.counts["saved points"] += 1
        return True

    def _note(self, event: str, _fields: object) -> None:
        self.counts["merges"] += event == "merging logs"

    def _forget_expired(self) -> None:
        self._shortest_ms = min(self._shortest_ms, self._retention_ms)
        since_ms = self.unix_ms - self._retention_ms
        self._points = [each for each in self._points if each.end.unix_ms >= since_ms]

    def _faults(self) -> Iterator[str]:
        client: Any
        for client in (self._production, *self._drills):
            try:
                yield from check_with_cluster(self._archive, client)[1]
            except NotDone:  # it has no position yet
                yield from check(self._archive)[1] if self._archive.listing().spans else ["empty"]

    def _check(self) -> None:
        faults, kept = list(self._faults()), []
        assert self._has_cause or not faults, f"a false alarm: {faults}"
        for point in self._points:
            end = point.end
            try:
                found = replay.restore(
                    self._archive, until_unix_ms=end.unix_ms, cluster=end.cluster
                )
            except _REFUSALS as error:
                assert faults, f"{end} is lost in silence: {error}"  # noqa: PT017
                self.counts["reported losses"] += 1
            else:
                assert replay.keys_hash(found.store) == point.digest, f"{end} has other data"
                self.counts["exact restores"] += 1
                kept.append(point)
        self._points = kept
        if faults:
            self._mend()

    def _mend(self) -> None:
        """Do what the messages say, after the follower has met the damage by itself."""
        self.unix_ms += 1_000
        self._saved(self._production)
        self._drills, self.unix_ms = [], self.unix_ms + 1_000
        if self._saved(self._production, OperatorRequests(takes_over=True, accepts_loss=True)):
            assert not (faults := list(self._faults())), f"the alarm stays: {faults}"
            self._points, self._has_cause = self._points[-1:], False
