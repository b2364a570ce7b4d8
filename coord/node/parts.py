"""The parts of a node, for read-only access by other threads.

These threads may read numbers, and copy a collection in a single step. The loop runs meanwhile, so
two values may belong to different iterations.
"""

import attrs

from coord.node.clients.outbox import Outbox
from coord.node.clients.streams import Streams
from coord.node.clients.writes import Writes
from coord.node.log.consensus import Consensus
from coord.node.membership.directory import Directory
from coord.node.membership.host_stats import HostStats
from coord.node.membership.loop_latency import LoopLatency
from coord.node.membership.memory_policy import MemoryPolicy
from coord.node.settings import NodeSettings
from coord.node.state.applier import Applier
from coord.node.state.snapshotter import Snapshotter


@attrs.frozen(eq=False)
class NodeParts:
    """The observable parts of a node."""

    settings: NodeSettings
    consensus: Consensus
    applier: Applier
    writes: Writes
    streams: Streams
    snapshotter: Snapshotter
    directory: Directory
    outbox: Outbox
    host_stats: HostStats
    loop_latency: LoopLatency
    memory: MemoryPolicy = attrs.field()

    @memory.default
    def _own_policy(self) -> MemoryPolicy:
        return MemoryPolicy(
            self.settings, self.consensus, self.applier, self.directory, self.host_stats.report
        )
