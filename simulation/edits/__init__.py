"""Random durable functions, edited between replays and compared with a plain model."""
