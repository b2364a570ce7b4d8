"""A real node in virtual time, with the calls of a client that a backup makes."""

from typing import Any

from click.testing import CliRunner

from coord.backup import replay
from coord.backup.follower import Follower
from coord.backup.keeper import OperatorRequests
from coord.cli.connection import Connector
from coord.cli.main import main
from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol import requests as op
from coord.protocol.frames import ReadFrame, ReadReply
from simulation.cluster.harness import lone_node

START_MS = 1_700_000_000_000
DAY_MS = 86_400_000


class Cluster:
    """One node, and the calls of a client that a backup makes."""

    def __init__(self, **settings):
        self.lone = lone_node.LoneNode(**settings)
        self.unix_ms, self.events = START_MS, []
        self.lone.node.parts.host_stats.unix_ms = lambda: self.unix_ms
        self.store = self.lone.node.parts.applier.store

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def write(self, *ops):
        self.unix_ms += 1000
        return checked(self.lone.write(*ops)[-1])

    def read(self, request):
        frame = self.lone.ask(ReadFrame(1, False, (request,)))[-1]
        assert isinstance(frame, ReadReply)
        return checked(frame.replies[0])

    def put(self, key, value=b""):
        return self.write(op.Put(key, value))

    def get(self, key, **options):
        return self.read(ops.get(key, **options))

    def txn(self, success):
        return self.write(op.Txn((), tuple(success)))

    def time_to_live(self, lease):
        return self.read(op.LeaseTimeToLive(lease))

    def status(self):
        return self.read(op.Status())

    def statuses(self):
        return {"n1": self.status()}

    def read_log(self, first=0, endpoint=None):
        return self.read(op.ReadLog(first))

    def snapshot_part(self, snapshot, part, endpoint):
        return self.read(op.SnapshotNext(snapshot, part))

    def report(self, event, _fields):
        self.events.append(event)

    def follower(self: Any, archive, retention_ms=None, **wishes):
        return Follower(self, archive, OperatorRequests(retention_ms, **wishes), self.report)

    def follow(self, archive, retention_ms=None):
        following = self.follower(archive, retention_ms)
        end = following.step()
        following.tidy()
        return end

    def command(self: Any, *args):
        return CliRunner().invoke(main, list(map(str, args)), obj=Connector(lambda *_: self))

    def is_restored(self, archive, revision):
        store = replay.restore(archive, revision=revision).store
        return replay.keys_hash(store) == self.read(op.HashState(revision)).digest


def checked(reply):
    if isinstance(reply, op.ErrorReply):
        raise error_from(ErrorCode(reply.code), reply.detail)
    return reply


def faults(archive):
    return list(replay.verify(archive, archive.listing()))


def objects(archive, kind):
    return sorted(name for name in archive.names() if name.kind is kind)
