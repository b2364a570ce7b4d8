"""Records in a stage's job which unique key it must hold while it runs. No I/O.

The stored job has no key, because a conflict would leave the stage without it. A header names the
key instead, and the worker waits for it as it does for a scheduled job; see `scheduled_keys`.
"""

from contextlib import suppress
from typing import Any

from coord.errors import Misuse
from coord.workers.functions.call import Call, for_keys, unique_hash, without_defaults
from coord.workers.functions.task_arguments import is_key_function
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.calls.options import ARGS, BUILD_UNIQUE
from coord.workers.jobs.fields.headers import DECLARED_KEY, NO_KEY, STAGE_KEY, stage_key_in
from coord.workers.jobs.fields.names import DEBOUNCE_LIMITS
from coord.workers.pipelines.spec import JobTemplate


def with_stage_key(template: JobTemplate, call: Call[Any], *, has_all_args: bool) -> JobTemplate:
    """Return the template of a call with the header for its unique key, if it needs one.

    Raises:
        Misuse: neither this process nor a worker can compute the key.
    """
    recorded_key = stage_key_in(template.headers, template.name)
    key = _choose_key(call, recorded_key, has_all_args=has_all_args)
    if key == recorded_key:
        return template
    return template._with_headers(template.headers | {STAGE_KEY: f"{key} {template.name}"})


def _choose_key(call: Call[Any], recorded_key: str, *, has_all_args: bool) -> str:
    """Return the value for the header. An exported pipeline already has a `recorded_key`."""
    unique = call.options.unique
    declared = call.declared.unique if call.declared else None
    if unique is None or unique is BUILD_UNIQUE or recorded_key == NO_KEY:
        return NO_KEY if unique is None and declared not in (None, BUILD_UNIQUE) else recorded_key
    is_secret = call.codecs is not None and call.codecs.encrypts
    is_published = unique == declared and not (is_secret or is_key_function(unique.key))
    if is_published and not (has_all_args and callable(unique.key)):
        return recorded_key or DECLARED_KEY
    prefix = DEBOUNCE_LIMITS if unique.policy is WhenTaken.DEBOUNCE else ""
    args = without_defaults(unique, for_keys(call.args), call.defaults)
    if has_all_args:
        return prefix + unique_hash(call.name, call.options.queue, unique, args, call.codecs)
    if isinstance(unique.key, str) and unique.key != ARGS:
        with suppress(Misuse):  # the key uses an argument that the pipeline supplies
            return prefix + unique_hash(call.name, call.options.queue, unique, args, call.codecs)
    if recorded_key:
        return recorded_key
    raise Misuse(
        f"job {call.name}: its unique key depends on arguments that the pipeline supplies, and a "
        "worker cannot compute a key that is a function, is encrypted, or differs from the "
        "declared one. Give the stage `options(unique=None)`, and use a limit to run one at a time"
    )
