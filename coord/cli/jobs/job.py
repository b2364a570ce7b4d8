"""`coord job`: submit, inspect, wait for, cancel and retry jobs."""

import click

from coord.cli.lazy_commands import LazyCommands

_IN_OTHER_MODULES = {
    "answer": "job_flows:answer",
    "cancel": "job_actions:cancel",
    "check": "job_check:check",
    "codecs": "job_codecs:codecs",
    "continue": "job_actions:continue_",
    "delete": "job_actions:delete",
    "end-retries": "job_actions:end_retries",
    "find": "job_history:find",
    "history": "job_history:history",
    "keep-children": "job_flows:keep_children",
    "list": "job_list:list_",
    "log-budget": "job_log_budget:log_budget",
    "logs": "job_logs:logs",
    "move": "job_move:move",
    "redo": "job_flows:redo",
    "resolve": "job_flows:resolve",
    "retry": "job_actions:retry",
    "run": "job_run:run",
    "seal": "job_codecs:seal",
    "show": "job_show:show",
    "signal": "job_flows:signal",
    "state": "job_history:state",
    "stream": "job_history:stream",
    "submit": "job_submit:submit",
    "wait": "job_wait:wait",
    "wake": "job_flows:wake",
}


@click.group(name="job", commands=LazyCommands("coord.cli.jobs", _IN_OTHER_MODULES))
def job() -> None:
    """Submit, inspect, wait for, cancel and retry jobs.

    \b
    Example:
        coord job submit send to=ann@example.org -A shop.jobs:app
        coord job list mail --state dead
    """
