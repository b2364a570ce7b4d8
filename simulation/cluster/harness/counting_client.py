"""A local client that counts requests and watch wake-ups.

For tests of the cost of a recipe: for example, that a release makes the same number of requests
with a thousand waiters as with one.
"""

from typing import Any

from coord.client import ops
from coord.client.ops import Text
from coord.client.watch import WatchBatch
from coord.protocol.requests import ReadOp, WriteOp
from coord.testing.local import LocalClient, LocalCluster, LocalWatch


class CountingClient(LocalClient):
    """One client, shared by all tasks whose requests are counted together."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__(cluster)
        self.requests = 0
        self.watches = 0
        self.wake_ups = 0

    def take_counts(self) -> tuple[int, int, int]:
        """Return the numbers of requests, new watches and watch wake-ups since the last call."""
        counts = (self.requests, self.watches, self.wake_ups)
        self.requests = self.watches = self.wake_ups = 0
        return counts

    def watch(self, key: Text, **options: Any) -> LocalWatch:
        """See Client.watch."""
        self.watches += 1
        start, end = ops.key_range(
            key, options.get("range_end"), options.get("prefix", False), False
        )
        first = options.get("start_revision", 0)
        no_delete = options.get("no_delete", False)
        subfolder = ops.text_bytes(options.get("subfolder", b""))
        return _CountedWatch(self, start, end, first, no_delete, subfolder)

    def _write[R](self, op: WriteOp, kind: type[R]) -> R:
        self.requests += 1
        return super()._write(op, kind)

    def _read[R](self, op: ReadOp, kind: type[R]) -> R:
        self.requests += 1
        return super()._read(op, kind)


class _CountedWatch(LocalWatch):
    def __init__(
        self,
        client: CountingClient,
        key: bytes,
        end: bytes,
        start_revision: int,
        no_delete: bool,
        subfolder: bytes,
    ) -> None:
        super().__init__(client.cluster, key, end, start_revision, no_delete, subfolder)
        self._client = client

    async def __anext__(self) -> WatchBatch:
        batch = await super().__anext__()
        self._client.wake_ups += 1
        return batch
