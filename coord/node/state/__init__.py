"""Applies log entries to a node's store, and takes snapshots. Start at replica.py."""
