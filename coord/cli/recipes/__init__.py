"""The commands for locks, elections, queues of items and other recipes."""
