"""Types for ids and counters: node, term, index, revision, lease, writer.

Each is a plain int at run time; type checkers prevent mixing them up.
"""

from typing import NewType

NodeId = NewType("NodeId", int)
"""A node, never reused; 63 bits, positive. 0 means "none known"."""

ClusterId = NewType("ClusterId", int)
"""A cluster, derived from its first member list; 63 bits, positive."""

Term = NewType("Term", int)
"""A Raft term; 0 before the first election."""

LogIndex = NewType("LogIndex", int)
"""A position in the Raft log; the first entry is 1, and 0 is before the log."""

Revision = NewType("Revision", int)
"""A revision of the store; an empty store has 1, the first write creates 2."""

LeaseId = NewType("LeaseId", int)
"""A lease; 63 bits, positive. 0 means "no lease"."""

WriterId = NewType("WriterId", int)
"""A registered sender of numbered writes; 63 bits, chosen at random by the client."""

WatchId = NewType("WatchId", int)
"""A watch, numbered by its client; unique on one connection."""
