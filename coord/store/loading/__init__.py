"""Builds a store from a snapshot.

restore     loads its blocks, and refuses inconsistent data
replay      rebuilds the history
conversion  turns a whole snapshot into an incremental one
"""
