"""A machine that runs a member, workers and the console as services of systemd.

layout    where its settings, certificates, connection files and units lie
plan      the files of a new server, as values
writer    creates those that are missing
address   what changes in them with another address or a further name
services  calls systemctl
units/    copies of deploy/systemd, from which the plan makes the machine's own
"""
