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
from coord.node.membership.turns import Turns
from coord.node.membership.vitals import Vitals
from coord.node.settings import NodeSettings
from coord.node.state.applying import Applying
from coord.node.state.saving import Saving


@attrs.frozen(eq=False)
class NodeParts:
    """The observable parts of a node."""

    settings: NodeSettings
    consensus: Consensus
    applying: Applying
    writes: Writes
    streams: Streams
    saving: Saving
    directory: Directory
    outbox: Outbox
    vitals: Vitals
    turns: Turns
