"""The state part of a node: entries applied to the store, and snapshots. Start at replica.py."""
