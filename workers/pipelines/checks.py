"""Checks pipelines before anything is stored.

Every error names the faulty part of the pipeline, and what is allowed.

Creating a `Stage` checks the arguments of each `template`, and the names of the arguments that the
stage will add.
"""

from collections.abc import Collection
from graphlib import CycleError, TopologicalSorter
from typing import get_args

from msgspec.structs import replace

from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol.limits import LEASE_TTL_MS_MAX
from coord.recipes.gates.condition_tree import refuse_namesakes
from coord.workers.gates.conditions import (
    PARTS_MAX,
    Arrived,
    Ended,
    Leaf,
    PipelineDone,
    RunDone,
    Size,
    approval_names_of,
    leaves,
    signal_names_of,
    timeout_ms,
)
from coord.workers.gates.conditions import check as check_condition
from coord.workers.gates.partitions import DAYS_AGO_MAX, partition_leaves
from coord.workers.jobs.calls.checks import (
    TIME_MS_MAX,
    check_duration,
    check_job,
    check_latest_wins,
    check_types,
    check_whole,
)
from coord.workers.jobs.calls.order import skips_dead
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.partition_names import uses_any
from coord.workers.jobs.fields.tag_templates import tags_not_using
from coord.workers.jobs.fields.templates import named_arguments, templates_not_using
from coord.workers.jobs.job import encode_job, rank
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage, reachable

STAGES_MAX = 1_000  # one transaction checks that none has an open job
JOBS_MAX = 100_000  # jobs listed in the pipeline
JOB_BYTES_MAX = 512 * 1024  # several are enqueued in one transaction
JOB_NAME_CHARS_MAX = 200
ALLOWED = tuple(kind for kind in get_args(Leaf) if kind is not Arrived)


def check_stage_count(stages: object) -> None:
    """Raise Misuse for too many stages; call this before any work for each of them."""
    if isinstance(stages, tuple | list) and len(stages) > STAGES_MAX:
        raise _build_error(f"the pipeline has {len(stages)} stages; the maximum is {STAGES_MAX}")


def check(pipeline: Pipeline) -> None:
    """Refuse a pipeline that cannot run.

    Raises:
        Misuse: the message says what is wrong.
    """
    # Reject same-named conditions from `coord.recipes` first. They are encoded with the same tags,
    # so the type check could accept them.
    stages: object = pipeline.stages
    check_stage_count(stages)
    for raw_stage in stages if isinstance(stages, tuple | list) else ():
        refuse_namesakes(getattr(raw_stage, "gate", None), "coord.workers")
        if isinstance(raw_stage, Stage):
            _check_form(raw_stage)
    check_types("pipeline", pipeline)
    check_name("pipeline", pipeline.name)
    if not pipeline.stages:
        raise _build_error(f"pipeline {pipeline.name!r} has no stages")
    if not 1 <= pipeline.keep_ms <= LEASE_TTL_MS_MAX:
        raise _build_error(f"keep_ms {pipeline.keep_ms}; must be from 1 to {LEASE_TTL_MS_MAX}")
    check_whole("timeout, in ms", timeout_ms(pipeline.timeout), 0, TIME_MS_MAX)
    _check_names(pipeline)
    job_count = sum(len(stage.jobs) for stage in pipeline.stages)
    if job_count > JOBS_MAX:
        raise _build_error(
            f"{job_count} jobs are listed; the maximum is {JOBS_MAX}. Use for_each or feeds"
        )
    fed_stages = pipeline.fed
    for stage in pipeline.stages:
        _check_stage(stage, stage.name in fed_stages)
        _check_timeout(stage)
        _check_days_ago(stage)
        _check_item_key(stage, stage.name in fed_stages)
        _check_approvals(stage, pipeline)
        _check_when(stage, pipeline)
    _check_order(pipeline)
    for stage in pipeline.stages:
        _check_sources(stage, pipeline, fed_stages)
    _check_store_leaves(pipeline)
    _check_order_keys(pipeline)


def check_call(what: str, call: JobTemplate, awaited: Collection[str] = ()) -> None:
    """Refuse a job that could never be enqueued.

    Args:
        what: where the job is, for the error.
        call: the job.
        awaited: arguments that the pipeline adds later; limits and tags named after them are only
            checked then.

    Raises:
        Misuse: the message says what is wrong.
    """
    if not 1 <= len(call.name) <= JOB_NAME_CHARS_MAX:
        raise _build_error(f"{what}: a job's name must have 1 to {JOB_NAME_CHARS_MAX} characters")
    if call.name != call.name.strip():
        raise _build_error(f"{what}: name {call.name!r} begins or ends with whitespace")
    check_name(f"{what}: queue", call.queue)
    rank(call.priority)
    check_duration(f"{what}: expires_after", call.expires_after_ms)
    check_duration(f"{what}: retry_for", call.retry_for_ms)
    if call.latest_wins:
        check_latest_wins(call.partition, has_own_order=call.order is not None)
    call = call.with_all_limits(templates_not_using(call.all_limits, awaited))
    call = replace(call, tags=tags_not_using(call.tags, awaited))
    if uses_any(call.partition, awaited):
        call = replace(call, partition="", latest_wins=False)
    try:
        job = call.job("", 0)
        check_job(job)
    except Misuse as error:
        raise _build_error(f"{what}: {error}") from None
    if (count := retry_time.by_backoff(job)) != job.attempts_max:
        raise _build_error(f"{what}: its retry_for needs max_attempts={count}")
    size_bytes = len(encode_job(job))
    if size_bytes > JOB_BYTES_MAX:
        raise _build_error(
            f"{what}: job {call.name!r} takes {size_bytes} bytes; the maximum is {JOB_BYTES_MAX}",
            ErrorCode.VALUE_TOO_LARGE,
        )


def _check_form(stage: Stage) -> None:
    """Reject common type mistakes in a stage, with a hint on the correct form."""
    what = f"stage {stage.name!r}"
    jobs: object = stage.jobs
    if not isinstance(jobs, tuple | list) or not all(isinstance(j, JobTemplate) for j in jobs):
        raise _build_error(f"{what}: give its jobs as listed(job.call(...), ...)")
    for source in (stage.for_each, stage.collect):
        if isinstance(source, ForEach | Collect) and not isinstance(source.call, JobTemplate):
            raise _build_error(f"{what}: give the job of {type(source).__name__} as template(job)")
    for names in (stage.after, stage.feeds, stage.removes, getattr(stage.collect, "stages", ())):
        if isinstance(names, str):
            raise _build_error(f"{what}: give the names of stages as a tuple: ({names!r},)")


def _check_names(pipeline: Pipeline) -> None:
    """Reject invalid or duplicate stage names, and references to unknown stages."""
    names: set[str] = set()
    for stage in pipeline.stages:
        check_name("stage", stage.name)
        if stage.name in names:
            raise _build_error(f"two stages are named {stage.name!r}")
        names.add(stage.name)
    for stage in pipeline.stages:
        for other in (*stage.needs, *stage.feeds, *(stage.removes or ())):
            if other not in names:
                raise _build_error(
                    f"stage {stage.name!r} names stage {other!r}, which does not exist"
                )


def _check_stage(stage: Stage, is_fed: bool) -> None:
    """Validate a stage's source of jobs, retry settings, added arguments, gate and calls."""
    what = f"stage {stage.name!r}"
    sources = (bool(stage.jobs), stage.for_each is not None, stage.collect is not None)
    if sum(sources) > 1:
        raise _build_error(f"{what}: set only one of jobs, for_each and collect")
    if not any(sources) and not is_fed:
        raise _build_error(
            f"{what} has no jobs, and no stage feeds it; set jobs, for_each or collect"
        )
    if (stage.retries > 0) != (stage.on_failure == "retry") or stage.retries < 0:
        raise _build_error(
            f"{what}: set on_failure 'retry' and retries (at least 1) together, or neither"
        )
    generated_args = [name for name in stage.added_args if name not in stage.inputs]
    if len(set(generated_args)) < len(generated_args):
        raise _build_error(f"{what}: arg, failures_arg and id_arg need different names")
    if len({*stage.added_args}) < len(stage.added_args) or "" in stage.inputs:
        raise _build_error(f"{what}: each of its inputs needs a separate argument")
    if stage.gate is not None:
        check_condition(what, stage.gate, ALLOWED)
    for number, call in enumerate(stage.jobs):
        check_call(f"{what}, job {number}", call, stage.added_args)
    if stage.for_each is not None:
        check_call(what, stage.for_each.call, stage.added_args)
        if not stage.for_each.arg:
            raise _build_error(
                f"{what}: for_each needs `arg`, the argument that receives each result"
            )
    if stage.collect is not None:
        check_call(what, stage.collect.call, stage.added_args)
        if not stage.collect.stages:
            raise _build_error(f"{what}: collect must name at least one stage")


def _check_timeout(stage: Stage) -> None:
    what = f"stage {stage.name!r}"
    check_whole(f"{what}: gate_timeout, in ms", timeout_ms(stage.gate_timeout), 0, TIME_MS_MAX)
    if stage.gate_timeout and stage.gate is None:
        raise _build_error(f"{what}: gate_timeout needs a gate. To limit its jobs, use total_limit")
    if stage.on_timeout != "fail" and not stage.gate_timeout:
        raise _build_error(f"{what}: on_timeout needs gate_timeout")


def _check_days_ago(stage: Stage) -> None:
    what = f"stage {stage.name!r}: partition_days_ago"
    check_whole(what, stage.partition_days_ago, 0, DAYS_AGO_MAX)
    if stage.partition_days_ago and not partition_leaves(stage.gate):
        raise _build_error(
            f"{what} needs a gate that waits for partitions, such as all_done(queue)"
        )


def _check_item_key(stage: Stage, is_fed: bool) -> None:
    """Reject an `item_key` that cannot identify the jobs of its stage, or cannot be obeyed."""
    if not stage.item_key:
        return
    what = f"stage {stage.name!r}: item_key"
    if stage.repeat:
        raise _build_error(f"{what} and repeat contradict each other; keep one of them")
    if stage.on_failure == "retry":
        raise _build_error(f'{what} does not work with on_failure="retry"; let the jobs retry')
    if stage.feeds:
        raise _build_error(f"{what} does not work with feeds, because unchanged items add no jobs")
    used = named_arguments(stage.item_key)
    if stage.for_each and stage.for_each.arg not in used:
        raise _build_error(f'{what} must use the item, as in "{{{stage.for_each.arg}}}"')
    for call in () if is_fed else stage.calls:
        known = {*call.args, *stage.added_args} - {stage.id_arg}
        if unknown := used - known:
            raise _build_error(
                f"{what} cannot use {min(unknown)!r}; the arguments are: {', '.join(sorted(known))}"
            )


def _check_approvals(stage: Stage, pipeline: Pipeline) -> None:
    """Reject an approval name that is also used by a signal or by another stage."""
    clashes = [name for name in signal_names_of(stage.gate) if name in pipeline.approvals]
    clashes += (
        name for name in approval_names_of(stage.gate) if pipeline.approvals[name] != stage.name
    )
    if clashes:
        raise _build_error(
            f"stage {stage.name!r}: the name {clashes[0]!r} is also used by an Approval of stage "
            f"{pipeline.approvals[clashes[0]]!r}. Give each approval its own name"
        )


def _check_sources(stage: Stage, pipeline: Pipeline, fed: Collection[str]) -> None:
    """Reject single inputs from multi-job stages, and `removes` of stages not awaited."""
    for arg, name in stage.inputs.items():
        if isinstance(name, str):
            source = pipeline.stage(name)
            if source.for_each is not None or len(source.jobs) > 1 or name in fed:
                detail = f"stage {name!r} can have several jobs; write ({name!r},) to get a list"
                raise _build_error(f"stage {stage.name!r}, input {arg!r}: {detail}")
    for name in stage.removes or ():
        if name not in _find_awaited_stages(stage.name, pipeline):
            raise _build_error(
                f"stage {stage.name!r} removes {name!r}, but does not wait for its end"
            )


def _check_when(stage: Stage, pipeline: Pipeline) -> None:
    """Reject a `when` that conflicts with the stage's dependencies or other options."""
    what = f"stage {stage.name!r} with when {stage.when!r}"
    if stage.when == "success":
        for other in stage.needs:
            if pipeline.stage(other).when == "failure":
                raise _build_error(f"{what} waits for {other!r}, which runs only after a failure")
        return
    if not stage.awaits:
        raise _build_error(f"{what} waits for no stage: name one in `after`")
    if stage.skip_if != "any":
        raise _build_error(f"{what} runs whether other stages are skipped or not: remove skip_if")
    if stage.feeds:
        raise _build_error(f"{what} cannot feed other stages")
    gate = () if stage.gate is None else tuple(leaves(stage.gate))
    if any(isinstance(leaf, Ended | Size) for leaf in gate):
        raise _build_error(f"{what}: its gate cannot wait for stages; name them in `after`")


def _check_order_keys(pipeline: Pipeline) -> None:
    """Reject order keys with which a dead job could block a stage forever."""
    blocking_keys: dict[str, set[str]] = {}
    for stage in pipeline.stages:
        keys = {call.order.key for call in stage.calls if call.order and not skips_dead(call.order)}
        blocking_keys[stage.name] = keys
        if keys and (stage.on_failure != "stop" or not pipeline.fail_fast):
            policy = f"on_failure={stage.on_failure!r}" if pipeline.fail_fast else "fail_fast=False"
            detail = f"with {policy}, its order keys need on_dead='skip'"
            raise _build_error(f"stage {stage.name!r}: {detail}, or a dead job would block it")
    for stage in pipeline.stages:
        keys = {call.order.key for call in stage.calls if call.order and stage.when != "success"}
        for name, other_keys in blocking_keys.items() if keys else ():
            if name != stage.name and _can_order_keys_collide(keys, other_keys):
                detail = f"a dead job of stage {name!r} would block its order key"
                raise _build_error(f"stage {stage.name!r} runs after a failure, but {detail}")


def _can_order_keys_collide(keys: set[str], others: set[str]) -> bool:
    """Tell whether two sets of order keys, some of them templates, may give the same key."""
    template_prefixes = [
        {key.partition("{")[0] for key in key_set if "{" in key} for key_set in (keys, others)
    ]
    return (
        not keys.isdisjoint(others)
        or any(key.startswith(tuple(template_prefixes[1])) for key in keys)
        or any(key.startswith(tuple(template_prefixes[0])) for key in others)
    )


def _check_store_leaves(pipeline: Pipeline) -> None:
    """Reject too many external conditions, and a pipeline that waits for itself."""
    external_leaves = pipeline.store_leaves
    count = sum(not isinstance(leaf, RunDone) for leaf in external_leaves)
    if count > PARTS_MAX:  # one transaction reads them
        detail = f"{count} conditions on queues, jobs and pipelines; the maximum is {PARTS_MAX}"
        raise _build_error(detail)
    if any(
        isinstance(leaf, PipelineDone) and leaf.pipeline == pipeline.name
        for leaf in external_leaves
    ):
        raise _build_error(f"pipeline {pipeline.name!r} cannot wait for itself")


def _check_order(pipeline: Pipeline) -> None:
    """Refuse circular dependencies, and stages that feed a stage that does not wait for them."""
    try:
        TopologicalSorter({stage.name: stage.needs for stage in pipeline.stages}).prepare()
    except CycleError as error:
        cycle = " -> ".join(reversed(error.args[1]))
        raise _build_error(f"the stages have a dependency cycle: {cycle}") from None
    for stage in pipeline.stages:
        for other in stage.feeds:
            if stage.name not in _find_awaited_stages(other, pipeline):
                raise _build_error(
                    f"stage {stage.name!r} feeds {other!r}, which does not wait for its end: "
                    "name it in `after`"
                )


def _find_awaited_stages(name: str, pipeline: Pipeline) -> set[str]:
    """Return the stages that must end before a stage opens, directly or indirectly."""
    return reachable(pipeline.stage(name).awaits, lambda other: pipeline.stage(other).awaits)


def _build_error(detail: str, code: ErrorCode = ErrorCode.INVALID_OPTION) -> Exception:
    return error_from(code, detail)
