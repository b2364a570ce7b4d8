"""Blocking recipes, for programs that use threads. `blocking_proxy` explains how they work.

`blocking.Lock(client, ...)` takes the blocking client and creates a blocking `Lock`. Programs with
an event loop use `coord.recipes` directly. Type checkers and editors read `blocking.pyi`, which
`make api` generates.
"""

from coord.public_names import public_dir
from coord.recipes.balancer import Balancer as Balancer
from coord.recipes.blocking_proxy import BlockingProxy as BlockingProxy
from coord.recipes.blocking_proxy import face as face
from coord.recipes.blocking_proxy import faces
from coord.recipes.blocking_proxy import transact as transact

RECIPES = {
    "Barrier": "barrier",
    "BatchGate": "gates.batch_gate",
    "DoubleBarrier": "barrier",
    "NoticeBoard": "board",
    "Build": "build",
    "Config": "config",
    "Consumer": "consumer",
    "AtomicValue": "counter",
    "Counter": "counter",
    "DelayQueue": "delay_queue",
    "Mover": "delay_queue",
    "Election": "election",
    "Gate": "gates.gate",
    "SizeGate": "gates.gate",
    "HandOver": "hand_over",
    "IdQueue": "id_queue",
    "Latch": "latch",
    "Live": "live",
    "Lock": "lock",
    "Group": "membership",
    "Mirror": "mirror",
    "Monitor": "monitor",
    "MultiLock": "multilock",
    "Partitioner": "partitioner",
    "Presence": "presence",
    "PriorityQueue": "priority_queue",
    "Board": "progress",
    "Reporter": "progress",
    "Queue": "queue",
    "Registry": "registry",
    "RWLock": "rwlock",
    "Semaphore": "semaphore",
    "SignalGate": "gates.signal_gate",
}
_RETURNED = {
    "BuildView": "builds.view",
    "Hold": "parts.hold",
    "Inside": "barrier",
    "Instances": "registry",
    "Leadership": "election",
    "MultiHold": "multilock",
    "QueueGate": "gates.queue_gate",
    "Transaction": "stm",
    "View": "view",
}

__all__ = ["Balancer", "BlockingProxy", "face", "transact", *RECIPES, *_RETURNED]
__getattr__ = faces("coord.recipes", RECIPES | _RETURNED)
__dir__ = public_dir(__name__)
