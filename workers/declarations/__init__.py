"""Reads and applies the schedules, gates and limits of one source, for `coord apply`.

store     compares a manifest (all declarations of one source) with the cluster, and applies it
releases  decides which release of an application stores its declarations
owners    tells whether a source belongs to another application of the same name
seals     makes an application require seals, without failing its stored work
document  converts between a manifest and the data in a file (no I/O)
"""
