"""Random durable functions that change through `flow.patch`, compared with a model without replay.

programs   draws a function with its patches
source     writes one release of it as Python
model      executes each statement once, with the release that is deployed at that moment
campaign   deploys releases and rollbacks, and compares the real replay with the model
"""
