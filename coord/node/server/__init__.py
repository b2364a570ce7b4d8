"""What a node needs as a real process, and the simulator does not: ports, log, metrics."""
