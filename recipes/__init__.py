"""Recipes: coordination primitives built on the client alone, each with its own guarantee.

    from coord.recipes import Lock, Queue

These are for asyncio. `coord.recipes.blocking` has the same recipes for programs that use threads.
"""

from coord.public_names import public_dir
lazy from coord.recipes.balancer import Balancer, Policy
lazy from coord.recipes.barrier import Barrier, DoubleBarrier
lazy from coord.recipes.blobs import BlobStore
lazy from coord.recipes.board import Notice, NoticeBoard
lazy from coord.recipes.build import Build, Built
lazy from coord.recipes.builds.view import BuildView
lazy from coord.recipes.config import Change, Config, Setting
lazy from coord.recipes.consumer import Consumer
lazy from coord.recipes.counter import AtomicValue, Counter, Versioned
lazy from coord.recipes.delay_queue import DelayQueue, Mover
lazy from coord.recipes.election import Election, Leader, Leadership
lazy from coord.recipes.errors import (
    AlreadyQueued,
    BarrierFull,
    Contended,
    GateDiffers,
    LastInstance,
    LimitMismatch,
    NeverOpens,
    NotANumber,
    NotHolder,
    NotLeader,
    SessionLost,
    StaleClaim,
    StillHeld,
    StorageUnavailable,
    Undecodable,
)
lazy from coord.recipes.gates.batch_gate import BatchGate
lazy from coord.recipes.gates.conditions import AllOf, AnyOf, Opened, Present, Signal, Size, Time
lazy from coord.recipes.gates.gate import Gate, SizeGate
lazy from coord.recipes.gates.signal_gate import SignalGate
lazy from coord.recipes.gates.watch import GateWatch
lazy from coord.recipes.hand_over import HandOver, Request
lazy from coord.recipes.id_queue import IdQueue
lazy from coord.recipes.latch import Latch
lazy from coord.recipes.live import Live
lazy from coord.recipes.lock import Lock
lazy from coord.recipes.membership import Group, Member
lazy from coord.recipes.mirror import Mirror
lazy from coord.recipes.monitor import ChangeKind, KeyChange, Monitor
lazy from coord.recipes.multilock import MultiHold, MultiLock
lazy from coord.recipes.partitioner import Partitioner, Share
lazy from coord.recipes.parts.claims import Claimer
lazy from coord.recipes.parts.hold import Hold
lazy from coord.recipes.parts.idle import IdleLine
lazy from coord.recipes.parts.timer import WallTimer
lazy from coord.recipes.presence import Presence
lazy from coord.recipes.priority_queue import PriorityQueue
lazy from coord.recipes.progress import Board, Progress, Reporter, rolled_up
lazy from coord.recipes.queue import Claimed, Counts, Done, Queue, QueueSettings
lazy from coord.recipes.registry import Instance, Registry
lazy from coord.recipes.rwlock import RWLock
lazy from coord.recipes.semaphore import Semaphore
lazy from coord.recipes.services.records import Drain, InstanceStatus
lazy from coord.recipes.stm import Isolation, Transaction, transact

__all__ = [
    "AllOf",
    "AlreadyQueued",
    "AnyOf",
    "AtomicValue",
    "Balancer",
    "Barrier",
    "BarrierFull",
    "BatchGate",
    "BlobStore",
    "Board",
    "Build",
    "BuildView",
    "Built",
    "Change",
    "ChangeKind",
    "Claimed",
    "Claimer",
    "Config",
    "Consumer",
    "Contended",
    "Counter",
    "Counts",
    "DelayQueue",
    "Done",
    "DoubleBarrier",
    "Drain",
    "Election",
    "Gate",
    "GateDiffers",
    "GateWatch",
    "Group",
    "HandOver",
    "Hold",
    "IdQueue",
    "IdleLine",
    "Instance",
    "InstanceStatus",
    "Isolation",
    "KeyChange",
    "LastInstance",
    "Latch",
    "Leader",
    "Leadership",
    "LimitMismatch",
    "Live",
    "Lock",
    "Member",
    "Mirror",
    "Monitor",
    "Mover",
    "MultiHold",
    "MultiLock",
    "NeverOpens",
    "NotANumber",
    "NotHolder",
    "NotLeader",
    "Notice",
    "NoticeBoard",
    "Opened",
    "Partitioner",
    "Policy",
    "Presence",
    "Present",
    "PriorityQueue",
    "Progress",
    "Queue",
    "QueueSettings",
    "RWLock",
    "Registry",
    "Reporter",
    "Request",
    "Semaphore",
    "SessionLost",
    "Setting",
    "Share",
    "Signal",
    "SignalGate",
    "Size",
    "SizeGate",
    "StaleClaim",
    "StillHeld",
    "StorageUnavailable",
    "Time",
    "Transaction",
    "Undecodable",
    "Versioned",
    "WallTimer",
    "rolled_up",
    "transact",
]
__dir__ = public_dir(__name__)

if __name__ == "recipes":  # in a checkout, this would load a second copy of each module
    raise ModuleNotFoundError("No module named 'recipes'; import coord.recipes", name=__name__)
