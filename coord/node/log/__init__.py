"""Runs the Raft core in a node: executes its effects, and tracks read indexes and cluster time."""
