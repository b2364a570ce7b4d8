"""Converts job functions and their calls to the job templates of a pipeline's stages.

Use `listed` if all arguments are known, and `template` if the pipeline supplies some of them:

Stage("parse", listed(*(parse.call(path) for path in paths)))
Stage("merge", collect=Collect(("parse",), template(merge), "counts"))
"""

from collections.abc import Container, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec
from attrs import evolve
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.type_notes import seal_note
from coord.workers.functions.call import Call as AppCall
from coord.workers.functions.call import (
    PackedArguments,
    by_name,
    for_keys,
    keep_notes,
    refuse_non_calls,
    unique_hash,
    without_defaults,
)
from coord.workers.functions.foreign_tasks import job_type_of
from coord.workers.functions.function import JobType
from coord.workers.functions.hooks import Hooks, select_enqueue_hooks
from coord.workers.gates.conditions import Arrived
from coord.workers.jobs.admission.limit_units import with_cost_headers
from coord.workers.jobs.calls.options import JobOptions, options_like
from coord.workers.jobs.fields.headers import APPLICATION
from coord.workers.jobs.fields.partition_names import name_or_template, uses_any
from coord.workers.jobs.fields.tag_templates import fill_known_tags
from coord.workers.jobs.fields.templates import fill_known_limits, templates_not_using
from coord.workers.jobs.fields.type_notes import (
    add_note_headers,
    notes_in_headers,
    notes_of,
    with_argument_notes,
    without_notes,
)
from coord.workers.pipelines.building.stage_keys import with_stage_key
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.spec import (
    CheckedCall,
    DeclaredCall,
    JobTemplate,
    Pipeline,
    Stage,
    map_calls,
)


def listed(*calls: AppCall[Any]) -> tuple[JobTemplate, ...]:
    """Convert calls to the jobs of a stage. A job with a unique key waits until that is free.

    Raises:
        Misuse: a job has a delay or a start time; delay the stage instead.
    """
    refuse_non_calls(calls)
    plain_templates = (
        (
            call,
            stage_call(
                call.name, call.options, by_name(call.args), call.declared, call._tag_templates
            ),
        )
        for call in calls
    )
    templates = (
        (call, with_stage_key(_with_application(job_template, call), call, has_all_args=True))
        for call, job_template in plain_templates
    )
    return tuple(
        CheckedCall(**msgspec.structs.asdict(job_template)) if call.checked else job_template
        for call, job_template in templates
    )


def template(job: JobType[..., Any], **args: object) -> JobTemplate:
    """Return a job template, which gets its remaining arguments when its stage starts.

    Limit names and a declared unique key that use these arguments are filled in later too.

    Args:
        job: the job function, with its options.
        args: the arguments already known, as built-in types.

    Raises:
        Misuse: see `listed`; or the unique key needs the remaining arguments, and is a function,
            encrypted, or not the declared one. The job's `Stage` checks all its arguments.
    """
    return template_with(job_type_of(job), args)


def template_with(job: JobType[..., Any], args: dict[str, object]) -> JobTemplate:
    """Like `template`, for arguments that may carry type notes."""
    options = job.default_options
    known_part: AppCall[object] = AppCall(
        job.name,
        args,
        options,
        codecs=job._app.codecs,
        declared=job._declared,
        application=job._app._explicit_name,
    )
    call = stage_call(job.name, options, args, job._declared, job._declared.tags)
    call = with_stage_key(_with_application(call, known_part), known_part, has_all_args=False)
    return DeclaredCall.checking(call, partial(job.signature.check, args))


def _with_application(job_template: JobTemplate, call: AppCall[Any]) -> JobTemplate:
    """Record the application of a call, if that has an explicit name."""
    if not call._application:
        return job_template
    return job_template._with_headers(job_template.headers | {APPLICATION: call._application})


def arrival_of(call: AppCall[Any]) -> Arrived:
    """Return the condition that a job with the unique key of a call has arrived in its queue.

    Raises:
        Misuse: the call has no unique key, or its key uses `per_run`.
    """
    queue = call.options.queue
    unique = call.options.unique
    if unique is None or unique.per_run:
        detail = (
            f"{call.name} has no unique key to wait for; Arrived(queue, function) waits for any"
            " call of the function"
        )
        raise Misuse(detail)
    args = for_keys(call.args) if type(call.args) is PackedArguments else call.args
    args = without_defaults(unique, args, call.defaults)
    return Arrived(queue, call.name, unique_hash(call.name, queue, unique, args, call.codecs))


def with_hooks(pipeline: Pipeline, hooks: Sequence[Hooks]) -> Pipeline:
    """Return a pipeline whose listed jobs and templates have passed `before_enqueue`.

    Raises:
        Misuse: the pipeline cannot run, or a hook has given a job a delay.
        Exception: whatever a hook raises.
    """
    if not select_enqueue_hooks(hooks):
        return pipeline
    check(pipeline)
    return map_calls(pipeline, partial(_apply_hooks, hooks=hooks))


def with_codecs(pipeline: Pipeline, codecs: Codecs, plain_results: Container[str]) -> Pipeline:
    """Return a pipeline with encoded arguments.

    Args:
        pipeline: the pipeline.
        codecs: the application's codecs.
        plain_results: the job functions whose results are not encoded.

    Raises:
        Misuse: the pipeline cannot run, or the steward would have to read an encoded value.
    """
    check(pipeline)
    for stage in pipeline.stages:
        source_stages = [stage.for_each.stage] if stage.for_each else []
        source_stages += stage.collect.stages if stage.collect and stage.collect.arg else ()
        source_stages += stage.input_stages
        for call in (*pipeline.stage(name).calls for name in source_stages):
            if call.name not in plain_results:
                detail = (
                    f"stage {stage.name!r}: the cluster passes the results of {call.name} to this"
                    " stage"
                )
                detail += ", so they must not be encoded; declare that job with plain_result=True"
                raise Misuse(detail)
    return map_calls(pipeline, partial(_encode_template, codecs=codecs))


def _encode_template(call: JobTemplate, stage: Stage, codecs: Codecs) -> JobTemplate:
    """Encode a template's arguments, and fill in the limit and partition names they give.

    Raises:
        Misuse: such a name uses both an encoded argument and one that the pipeline adds.
    """
    args = codecs.encode_args(call.name, call.args, stage.added_args)
    limits = fill_known_limits(call.name, call.all_limits, call.args)
    partition = name_or_template(call.name, call.partition, call.args)
    # The steward completes the remaining templates later, and cannot read encoded arguments.
    encoded_names = [name for name in call.args if args[name] is not call.args[name]]
    if templates_not_using(limits, encoded_names) != limits or uses_any(partition, encoded_names):
        subject = "the partition" if uses_any(partition, encoded_names) else "a limit"
        detail = (
            f"stage {stage.name!r}: the name of {subject} cannot use both an encoded argument"
            " and one"
        )
        raise Misuse(f"{detail} that the pipeline adds")
    notes = notes_in_headers(call.headers)
    sealed_notes = {name: seal_note(codecs, call.name, name, notes[name]) for name in notes}
    call = _with_fitting_notes(call, sealed_notes)
    if codecs.reveal_costs:
        costs = codecs.reveal_costs(call.name, call.queue, limits, call.args)
        call = call._with_headers(with_cost_headers(call.headers, costs))
    return replace(call, args=args, partition=partition).with_all_limits(limits)


def _with_fitting_notes(call: JobTemplate, notes: Mapping[str, str]) -> JobTemplate:
    headers = add_note_headers(call.name, call.headers, notes) if notes else None
    return call if headers is None else call._with_headers(headers)


def _apply_hooks(call: JobTemplate, stage: Stage, hooks: Sequence[Hooks]) -> JobTemplate:
    """Return a job template after passing it through each hook's `before_enqueue`."""
    checked = isinstance(call, CheckedCall)
    headers = call.headers
    options = options_like(call, tags=call._job_tags, headers=without_notes(headers))
    hooked_call: AppCall[object] = AppCall(call.name, dict(call.args), options, checked=checked)
    for hook in hooks:
        try:
            hooked_call = hook.before_enqueue(hooked_call)
        except KeyError as error:
            # A hook that needs an argument from the pipeline sees the whole job on its worker.
            if not any(error.args == (name,) for name in stage.added_args):
                raise
    old_args = with_argument_notes(dict(call.args), notes_in_headers(headers))
    if not notes_of(hooked_call.args):
        hooked_call = evolve(hooked_call, args=keep_notes(old_args, hooked_call.args))
    return listed(hooked_call)[0]


def stage_call(
    name: str,
    options: JobOptions,
    args: dict[str, object],
    declared: JobOptions | None,
    tag_templates: tuple[str, ...],
) -> JobTemplate:
    """Build the template for a job of a stage; raise Misuse if it has a delay or start time.

    The template omits `retry_for` if it equals the declared value, which the worker knows.
    """
    if options.delay_ms or options.at is not None:
        detail = (
            f"{name}: a job in a pipeline cannot have its own delay or start time; give its stage "
            "a gate instead"
        )
        raise Misuse(detail)
    job = replace(
        options.job_template, name=name, args=dict(args), limits=(), latest_wins=options.latest_wins
    )
    named = for_keys(args) if type(args) is PackedArguments else args
    job = replace(job, tags=fill_known_tags(name, job.tags, tag_templates, named))
    call = JobTemplate.of(options.queue, options.priority, job)
    call = replace(
        call, limits=options.limits, order=options.order, expires_after_ms=options.expires_after_ms
    )
    call = replace(call, partition=name_or_template(name, options.partition, named))
    if options.retry_for_ms != (declared.retry_for_ms if declared else 0):
        call = replace(call, retry_for_ms=options.retry_for_ms)
    call = _with_fitting_notes(call, notes_of(args))
    return call.with_all_limits(fill_known_limits(name, call.all_limits, named))
