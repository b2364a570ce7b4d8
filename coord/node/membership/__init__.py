"""Tracks the cluster's members and their health in a node. Start at group.py."""
