"""The members part of a node: the member list, and each one's health. Start at group.py."""
