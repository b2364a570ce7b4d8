"""For type checkers; written by `make api` from the list in `__init__.py`."""

from coord.workers.errors import UnknownGate as UnknownGate
from coord.workers.gates.conditions import AllOf as AllOf
from coord.workers.gates.conditions import AnyOf as AnyOf
from coord.workers.gates.conditions import Arrived as Arrived
from coord.workers.gates.conditions import Drained as Drained
from coord.workers.gates.conditions import JobExists as JobExists
from coord.workers.gates.conditions import NoneDead as NoneDead
from coord.workers.gates.conditions import PipelineDone as PipelineDone
from coord.workers.gates.conditions import QueueSize as QueueSize
from coord.workers.gates.conditions import Signal as Signal
from coord.workers.gates.conditions import Time as Time
from coord.workers.gates.conditions import Waited as Waited
from coord.workers.gates.conditions import all_done as all_done
from coord.workers.gates.gate import Gate as Gate
from coord.workers.gates.gate import GateState as GateState
from coord.workers.gates.store import GateStore as GateStore
