"""The command line. `commands` names every command and its module.

main, commands                 the command `coord`, and its table of subcommands
lazy_commands                  imports a command when it is used
jobs/, dev, celery             the commands for jobs, workers, schedules and pipelines
keys/, recipes/                keys and leases; locks, elections and item queues
nodes/, members/               run and inspect members; add and remove them
servers/, backups/             prepare a machine for production; save and restore its data
security/                      users, roles, tokens and certificates
benchmark/, demo/, version     `coord bench`, `coord demo` and `coord version`
connection, access             how commands connect and log in
confirmation                   asks before an action that is hard to undo
embedded_warning               warns when a command changes the embedded store
arguments, moments             parameter types for keys, leases and times
settings, settings_file        options from the environment and from a file
output                         plain lines, JSON and tables
option_help, etcdctl_aliases   lists common options first; etcdctl's command names
"""

from coord.cli.main import main

__all__ = ["main"]
