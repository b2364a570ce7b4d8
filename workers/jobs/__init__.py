"""Jobs: what one is (`job`), its keys, its changes of state (`transitions`), and the store."""
