"""The log part of a node: the Raft core with its effects, read indexes, and cluster time."""
