"""Makes jobs of a pipeline from an application's job functions, checked if all arguments are known.

Stage("parse", listed(*(parse.call(path) for path in paths)))
Stage("merge", collect=Collect(("parse",), template(merge), "counts"))
"""

from collections.abc import Sequence
from typing import Any

import attrs
import msgspec
from msgspec.structs import replace

from coord.errors import ErrorCode, Misuse
from coord.workers.app.call import Call as AppCall
from coord.workers.app.call import JobOptions, new_job, options_like
from coord.workers.app.function import JobType
from coord.workers.app.hooks import Hooks, seeing_calls
from coord.workers.jobs.templates import named_early
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.spec import Call, CheckedCall, Pipeline, Stage


def listed(*calls: AppCall[Any]) -> tuple[Call, ...]:
    """Return checked calls as jobs of a stage; see `template` about their unique keys.

    Raises:
        Misuse: a job has a delay or a time; use a stage for that.
    """
    made = ((call, _call(call.name, call.options, call.args)) for call in calls)
    return tuple(
        CheckedCall(*msgspec.structs.astuple(each)) if call.checked else each for call, each in made
    )


def template(job: JobType[..., Any], **args: object) -> Call:
    """Return a job that gets its other arguments when its stage opens.

    Limits named after such an argument are determined then. The job has no unique key. A pipeline
    enqueues each of its jobs once, and a taken key would leave a stage without its job.

    Args:
        job: the job function, with its options.
        args: the arguments already known, in plain form.

    Raises:
        Misuse: see `listed`.
    """
    return _call(job.name, job.default_options, dict(args))


def with_hooks(pipeline: Pipeline, hooks: Sequence[Hooks]) -> Pipeline:
    """Return a pipeline whose listed jobs and templates have passed `before_enqueue`.

    Raises:
        Misuse: the pipeline cannot run, or a hook has given a job a delay.
        Exception: whatever a hook raises.
    """
    if not seeing_calls(hooks):
        return pipeline
    check(pipeline)
    return replace(pipeline, stages=tuple(_hooked_stage(each, hooks) for each in pipeline.stages))


def _hooked_stage(stage: Stage, hooks: Sequence[Hooks]) -> Stage:
    calls = tuple(_hooked(call, stage, hooks) for call in stage.calls)
    if stage.for_each is not None:
        return replace(stage, for_each=replace(stage.for_each, call=calls[0]))
    if stage.collect is not None:
        return replace(stage, collect=replace(stage.collect, call=calls[0]))
    return replace(stage, jobs=calls)


def _hooked(call: Call, stage: Stage, hooks: Sequence[Hooks]) -> Call:
    checked = isinstance(call, CheckedCall)
    shown: AppCall[object] = AppCall(
        call.name, dict(call.args), options_like(call), checked=checked
    )
    for each in hooks:
        try:
            shown = each.before_enqueue(shown)
        except KeyError as error:
            # A hook that needs an argument from the pipeline sees the whole job on its worker.
            if not any(error.args == (name,) for name in stage.added_args):
                raise
    return listed(shown)[0]


def _call(name: str, options: JobOptions, args: dict[str, object]) -> Call:
    if options.delay_ms or options.at is not None:
        detail = f"{name}: a job of a pipeline has no delay or time of its own"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    new = new_job(name, attrs.evolve(options, unique=None, limits=()), args, 0)
    call = Call.of(new.queue, new.priority, new.job)
    return replace(call, limits=named_early(name, options.limits, args))
