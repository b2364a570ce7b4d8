"""Recipes: coordination primitives built on the client alone, each with its own guarantee.

    from coord.recipes import Lock, Queue

These are for asyncio. `coord.recipes.blocking` has the same recipes for programs that use threads.
"""

from coord.lazy_names import lazy_names

__all__, __getattr__ = lazy_names(
    __name__,
    {
        "coord.recipes.balancer": "Balancer Policy",
        "coord.recipes.barrier": "Barrier DoubleBarrier",
        "coord.recipes.blobs": "BlobStore",
        "coord.recipes.board": "Notice NoticeBoard",
        "coord.recipes.build": "Build Built",
        "coord.recipes.builds.view": "BuildView",
        "coord.recipes.config": "Change Config Setting",
        "coord.recipes.consumer": "Consumer",
        "coord.recipes.counter": "AtomicValue Counter Versioned",
        "coord.recipes.delay_queue": "DelayQueue Mover",
        "coord.recipes.election": "Election Leader Leadership",
        "coord.recipes.errors": (
            "AlreadyQueued BarrierFull Contended GateDiffers LimitMismatch NeverOpens NotANumber "
            "NotHolder NotLeader SessionLost StaleClaim StillHeld StorageUnavailable Undecodable"
        ),
        "coord.recipes.gates.batch_gate": "BatchGate",
        "coord.recipes.gates.conditions": "AllOf AnyOf Opened Present Signal Size Time",
        "coord.recipes.gates.gate": "Gate SizeGate",
        "coord.recipes.gates.signal_gate": "SignalGate",
        "coord.recipes.gates.watch": "GateWatch",
        "coord.recipes.hand_over": "HandOver Request",
        "coord.recipes.id_queue": "IdQueue",
        "coord.recipes.latch": "Latch",
        "coord.recipes.live": "Live",
        "coord.recipes.lock": "Lock",
        "coord.recipes.membership": "Group Member",
        "coord.recipes.mirror": "Mirror",
        "coord.recipes.monitor": "ChangeKind KeyChange Monitor",
        "coord.recipes.multilock": "MultiHold MultiLock",
        "coord.recipes.partitioner": "Partitioner Share",
        "coord.recipes.parts.claims": "Claimer",
        "coord.recipes.parts.hold": "Hold",
        "coord.recipes.parts.idle": "IdleLine",
        "coord.recipes.parts.timer": "WallTimer",
        "coord.recipes.presence": "Presence",
        "coord.recipes.priority_queue": "PriorityQueue",
        "coord.recipes.progress": "Board Progress Reporter rolled_up",
        "coord.recipes.queue": "Claimed Counts Done Queue QueueSettings",
        "coord.recipes.registry": "Instance Registry",
        "coord.recipes.rwlock": "RWLock",
        "coord.recipes.semaphore": "Semaphore",
        "coord.recipes.stm": "Isolation Transaction transact",
    },
)

if __name__ == "recipes":  # in a checkout, this would load a second copy of each module
    raise ModuleNotFoundError("No module named 'recipes'; import coord.recipes", name=__name__)
