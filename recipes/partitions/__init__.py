"""The parts of `Partitioner`: its keys, a member's view of them, and the work on one item."""
