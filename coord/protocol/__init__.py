"""Types and encoding of client messages, node messages and log entries. No I/O."""
