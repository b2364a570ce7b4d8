"""Changes the function, arguments or options of a schedule's job, and keeps the rest. No I/O.

- A limit or order key that is declared as a template, such as `tenant.{tenant}`, follows its
  argument. If that argument is encrypted, changing it needs the application (`-A`).
- If you change the function (`--job`), the job gets the options that the new function declares,
  except for those that were set for this schedule.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import attrs
from msgspec.structs import replace

from coord.workers.codecs.codec import Undecodable
from coord.workers.codecs.type_notes import unseal_note
from coord.workers.functions.call import Call, new_job
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.admission.limit_units import with_cost_headers
from coord.workers.jobs.calls.checks import PLAIN_BACKOFF
from coord.workers.jobs.calls.options import STORED, JobOptions
from coord.workers.jobs.calls.order import split_order, with_order, with_partition_order
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.encoded import SEAL, marks_of, split_encoded
from coord.workers.jobs.fields.headers import SCHEDULE_KEY, SCHEDULE_NO_KEY, without_costs
from coord.workers.jobs.fields.tag_templates import recover_templates
from coord.workers.jobs.fields.templates import limit_of, templates_not_using
from coord.workers.jobs.fields.type_notes import (
    add_note_headers,
    with_argument_notes,
    without_notes,
)
from coord.workers.jobs.job import Job, type_notes_of
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.schedules.argument_types import merge_notes, select_fitting_notes
from coord.workers.schedules.checks import check_args_size
from coord.workers.schedules.job_keys import with_key_headers
from coord.workers.schedules.schedule import NO_JOB, Schedule
from coord.workers.values.plain import to_plain

_OPTIONS_STORED_IN_JOB = (*STORED, "group")
JOB_OPTIONS = ("queue", "priority", "expires_after_ms", *_OPTIONS_STORED_IN_JOB, "order")
"""The options that a schedule keeps. Its rule and overlap policy replace the others."""


def job_options_of(schedule: Schedule) -> dict[str, Any]:
    """Return the JOB_OPTIONS of a schedule."""
    job = schedule.job
    limits, order = split_order(job.limits, skip=job.skip_if_dead)
    return {
        "queue": schedule.queue,
        "priority": schedule.priority,
        "expires_after_ms": schedule.expires_ms,
        **{name: getattr(job, name) for name in _OPTIONS_STORED_IN_JOB},
        "limits": limits,
        "order": order,
    }


def with_job(schedule: Schedule, settings: Mapping[str, Any], catalog: Catalog) -> Schedule:
    """Return a schedule with another `job`, other `args` or other JOB_OPTIONS.

    Limits and tags that are named after arguments follow them. Another function brings its declared
    options, except for those that were set for this schedule. A `retry_for` stays a time, unless
    the settings replace it by another number of attempts.

    Raises:
        Misuse: an option is invalid, or the function does not take the arguments.
    """
    old_job = schedule.job
    name = settings.get("job", old_job.name)
    # Choose the options: the old ones that stay, overridden by the given settings.
    declared_options = catalog.options(old_job.name) or JobOptions()
    kept_options = job_options_of(schedule) | _recover_templates(old_job, declared_options, catalog)
    kept_options["headers"] = without_notes(old_job.headers)
    if name != old_job.name:
        catalog.require(name)
        kept_options = {
            option: kept_options[option]
            for option in kept_options
            if kept_options[option] != getattr(declared_options, option)
        }
        if kept_options.get("backoff") == PLAIN_BACKOFF:  # what a job has if nobody has set one
            del kept_options["backoff"]
    changes = kept_options | {
        option: settings[option] for option in JOB_OPTIONS if option in settings
    }
    if "attempts_max" in settings and "backoff" not in settings and "backoff" in changes:
        changes["backoff"] = retry_time.without_patience(changes["backoff"])
    notes = merge_notes(old_job, changes.get("headers", {}))
    if "headers" in changes:
        changes["headers"] = without_notes(changes["headers"])
    retry_for_ms = old_job.retry_for_ms
    # With another backoff, the function's declared `retry_for` becomes the schedule's own.
    if name == old_job.name and changes["backoff"] != old_job.backoff:
        retry_for_ms = (
            retry_for_ms
            or retry_time.with_retry_for(old_job, declared_options.retry_for_ms).retry_for_ms
        )
    if retry_for_ms and "attempts_max" not in settings:
        changes.pop("attempts_max", None)
        changes["retry_for_ms"] = retry_for_ms
    # Validate and encode the arguments only if they or the function change.
    given_args = settings.get("args", old_job.args)
    args, unreadable_names = readable_args(old_job.name or name, given_args, catalog)
    if name == old_job.name and "args" not in settings:
        job = old_job
        options = JobOptions(**changes)
    else:
        _check_templates_can_follow(old_job, declared_options, settings, catalog)
        noted_args = _with_decoded_notes(old_job.name or name, args, notes, catalog)
        call = catalog.call(
            name, noted_args, changes, unreadable_names, has_options=name == old_job.name
        )
        stored_args = _encode_args(old_job, name, given_args, catalog)
        check_args_size(stored_args)
        job = replace(old_job, name=name, args=stored_args, checked=call.checked)
        headers = _follow_key(old_job, job, call, unreadable_names, catalog)
        options = attrs.evolve(call.options, headers=headers)
    # Build a job as an enqueue would, and copy the fields that follow from its options.
    rebuilt_job = new_job(
        name,
        attrs.evolve(options, unique=None, delay_ms=0, at=None),
        args,
        0,
        tag_templates=(catalog.options(name) or JobOptions()).tags,
    ).job
    job = replace(
        job,
        **{
            option: getattr(rebuilt_job, option)
            for option in (*_OPTIONS_STORED_IN_JOB, "skip_if_dead")
        },
    )
    if (codecs := catalog.codecs(name)) and codecs.reveal_costs and set(unreadable_names) <= {SEAL}:
        costs = codecs.reveal_costs(name, options.queue, job.limits, args)
        job = replace(job, headers=with_cost_headers(without_costs(job.headers), costs))
    if notes := select_fitting_notes(old_job, job, notes, catalog):
        job = replace(job, headers=add_note_headers(name, job.headers, notes))
    if options.partition or name != old_job.name:
        job = replace(job, partition=rebuilt_job.partition, latest_wins=rebuilt_job.latest_wins)
    else:
        job = with_partition_order(job, options.queue)
    return replace(
        schedule,
        job=retry_time.with_retry_for(job, retry_for_ms),
        queue=options.queue,
        priority=options.priority,
        expires_ms=options.expires_after_ms,
    )


def _follow_key(
    old_job: Job, edited_job: Job, call: Call[Any], unreadable_names: list[str], catalog: Catalog
) -> dict[str, str]:
    """Return the headers of an edited job, with the unique key of its new function and arguments.

    Raises:
        BadArguments: the recorded key must change, and only the application can compute it.
    """
    headers = dict(call.options.headers)
    if SCHEDULE_NO_KEY in headers:  # the schedule has its own key, or none
        return headers
    is_known = call.options.unique is not None or bool(catalog.app and catalog.app._find(call.name))
    if is_known and set(unreadable_names) <= {SEAL}:
        return with_key_headers(headers, call)
    if old_job.name not in ("", edited_job.name):
        headers.pop(SCHEDULE_KEY, None)
    elif SCHEDULE_KEY in old_job.headers and old_job.args != edited_job.args:
        detail = "its unique key is computed from its arguments; to change them, name the"
        raise BadArguments(f"{old_job.name}: {detail} application with -A")
    return headers


def with_declared_options(schedule: Schedule, catalog: Catalog) -> Schedule:
    """Validate a schedule's job, and apply its function's options if the job sets none.

    Raises:
        BadArguments: its function is known, and does not take the arguments.
    """
    job = schedule.job
    if catalog.options(job.name) is None:
        return schedule
    args, unreadable_names = readable_args(job.name, job.args, catalog)
    args = {name: to_plain(value) for name, value in args.items()}
    noted_args = _with_decoded_notes(job.name, args, type_notes_of(job), catalog)
    catalog.call(job.name, noted_args, {}, unreadable_names)
    if job != Job(job.name, job.args) or unreadable_names:
        return schedule
    rebuilt = with_job(replace(schedule, job=NO_JOB), {"job": job.name, "args": args}, catalog)
    return replace(rebuilt, job=replace(rebuilt.job, args=job.args, checked=False))


def _with_decoded_notes(
    function: str, args: dict[str, object], stored_notes: Mapping[str, str], catalog: Catalog
) -> dict[str, object]:
    """Return arguments with their notes, so that a check does not validate objects again."""
    codecs = catalog.codecs(function)
    notes = {name: unseal_note(codecs, function, name, note) for name, note in stored_notes.items()}
    return with_argument_notes(args, notes)


def without_declared_retry(schedule: Schedule, declared: JobOptions | None) -> Schedule:
    """Return a schedule without a `retry_for` that its job function already declares.

    The job keeps its number of attempts. The worker reads the duration from the `declared` options.
    """
    job = schedule.job
    overrides_declared = job.retry_for_ms not in (0, declared and declared.retry_for_ms)
    if overrides_declared or schedule.pipeline is not None:
        return schedule
    return replace(schedule, job=retry_time.with_retry_for(job, 0))


def readable_args(
    function: str, stored: Mapping[str, object], catalog: Catalog
) -> tuple[dict[str, object], list[str]]:
    """Return the arguments that can be decoded here, and the names of the others."""
    args, encoded = split_encoded(stored)
    if codecs := catalog.codecs(function):
        for name, text in encoded.items():
            with suppress(Undecodable):  # the encryption key is gone, so it is unreadable
                args |= codecs.decode_args(function, {name: text} | marks_of([text]))
    return args, [name for name in encoded if name not in args]


def _encode_args(
    old_job: Job, function: str, given_args: Mapping[str, object], catalog: Catalog
) -> dict[str, object]:
    """Return the arguments as they are stored for `function`.

    Arguments that are already encoded keep their bytes unless the function changes, because the
    encoding is bound to the function.

    Raises:
        BadArguments: the change needs a codec or key that this process does not have.
    """
    plain_args, encoded_args = split_encoded(given_args)
    if old_job.name not in ("", function):
        (plain_args, unreadable_names) = readable_args(old_job.name, given_args, catalog)
        encoded_args = {}
        if unreadable_names := [name for name in unreadable_names if name != SEAL]:
            raise BadArguments(
                f"{function}: argument {unreadable_names[0]!r} is encoded for {old_job.name}"
            )
    if codecs := catalog.codecs(function):
        plain_args = codecs.encode_args(function, plain_args)
        return codecs.with_seal(
            function, plain_args | encoded_args | marks_of(encoded_args.values())
        )
    stored_args = plain_args | encoded_args | marks_of(encoded_args.values())
    if SEAL in old_job.args and stored_args != old_job.args:
        detail = "its arguments are sealed; to change them, name the application with -A"
        raise BadArguments(f"{old_job.name}: {detail}")
    return stored_args


def _check_templates_can_follow(
    old_job: Job, declared: JobOptions, settings: Mapping[str, Any], catalog: Catalog
) -> None:
    """Raise BadArguments if a limit is named after a changed argument that is unreadable.

    The template of such a limit cannot be recovered, so the limit would keep its outdated name.
    """
    templates = with_order(
        () if "limits" in settings else declared.limits,
        None if "order" in settings else declared.order,
    ) + (() if "tags" in settings else declared.tags)
    for name in readable_args(old_job.name, old_job.args, catalog)[1]:
        is_changed = settings.get("args", old_job.args).get(name) != old_job.args[name]
        if is_changed and templates_not_using(templates, [name]) != templates:
            detail = f"a tag, limit or order key is named after the encoded argument {name!r}"
            raise BadArguments(
                f"{old_job.name}: {detail}; to change it, name the application with -A"
            )


def _recover_templates(job: Job, declared: JobOptions, catalog: Catalog) -> dict[str, Any]:
    """Return a job's limits, order key and tags as the declared templates that produced them."""
    args, _ = readable_args(job.name, job.args, catalog)
    templates = {}
    for template in with_order(declared.limits, declared.order):
        with suppress(BadArguments):  # this template produced none of the job's limits
            templates[limit_of(job.name, template, args)] = template
    limit_templates = tuple(templates.get(limit, limit) for limit in job.limits)
    limits, order = split_order(limit_templates, skip=job.skip_if_dead)
    tags = recover_templates(job.name, job.tags, declared.tags, args)
    return {"limits": limits, "order": order, "tags": tags}
