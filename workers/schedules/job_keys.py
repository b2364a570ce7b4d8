"""Records in a schedule's job the unique key that workers cannot derive by themselves. No I/O.

A worker computes a published key from the job's arguments; see `scheduled_keys`. It cannot run a
key function or read encrypted arguments, so the program that stores the schedule records the hash.
A debounce key is recorded as its limit, under which the jobs of that key run one at a time.
"""

from collections.abc import Mapping
from typing import Any

from coord.workers.functions.call import Call, for_keys, unique_hash, without_defaults
from coord.workers.functions.task_arguments import is_key_function
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.fields.headers import SCHEDULE_KEY, SCHEDULE_NO_KEY
from coord.workers.jobs.fields.names import DEBOUNCE_LIMITS


def with_key_headers(headers: Mapping[str, str], call: Call[Any]) -> dict[str, str]:
    """Return the headers of a scheduled call, with what workers must know about its unique key."""
    headers = {name: value for name, value in headers.items() if name != SCHEDULE_KEY}
    unique = call.options.unique
    declared = call.declared.unique if call.declared else None
    if declared not in (None, unique):
        headers[SCHEDULE_NO_KEY] = "1"
    if unique is None or unique.per_run:  # each run has only one scheduled job
        return headers
    is_debounced = unique.policy is WhenTaken.DEBOUNCE
    is_secret = call.codecs is not None and call.codecs.encrypts
    if is_debounced or is_secret or unique != declared or is_key_function(unique.key):
        args = without_defaults(unique, for_keys(call.args), call.defaults)
        key = unique_hash(call.name, call.options.queue, unique, args, call.codecs)
        headers[SCHEDULE_KEY] = DEBOUNCE_LIMITS + key if is_debounced else key
    return headers
