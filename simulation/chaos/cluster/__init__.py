"""Kills real processes while clients write and watch, and checks all guarantees at the end.

python -m simulation.chaos.cluster --seconds 60
"""
