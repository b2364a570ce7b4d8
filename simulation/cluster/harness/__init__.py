"""Test doubles and drivers for unit tests of one part: Raft, log, store, node or client."""
