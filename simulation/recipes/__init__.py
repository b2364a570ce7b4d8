"""Simulates programs that use recipes: `python -m simulation.recipes`.

`workloads` lists the programs and checks of each recipe. The programs run in a `world` and record
their results in a `journal`, which the checks compare with the `key_history` of the log.
"""
