"""Merges the schedules, gates and limits that a program or file declares with manual edits.

merge       the three-way merge of what was declared, is stored, and is declared now (no I/O)
kind        what schedules, gates and limits each provide for it, and the record of a declaration
plan        decides what a declaration changes (no I/O)
reconciler  reads, plans and writes
"""
