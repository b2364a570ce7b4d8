"""Compares the definition of a pipeline with the corrected one that a retry is to use."""

from msgspec.structs import replace

from coord.errors import Refused
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.fields.names import NAME_CHARS_MAX
from coord.workers.pipelines.run import Run, StageState, encode
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.start import SPEC_BYTES_MAX, first_run


def corrected_stages(old: Pipeline, new: Pipeline, run: Run, codecs: Codecs | None) -> list[str]:
    """Return the stages whose results or stored jobs do not fit the new definition.

    Raises:
        Refused: the run cannot continue with it; the message says why.
    """
    names = {each.name for each in new.stages}
    if new.name != old.name:
        raise _refused(f"it is named {new.name}, and the run {old.name}")
    is_paged = any(run.stages[each.name].listed and not each.calls for each in old.stages)
    if is_paged or len(encode(new)) > SPEC_BYTES_MAX:
        raise _refused(f"it or the stored one takes more than {SPEC_BYTES_MAX} bytes")
    found = []
    for stage in old.stages:
        at = run.stages[stage.name]
        if at.opened_unix_ms and stage.name not in names:
            raise _refused(f"it lacks the stage {stage.name}, which has run")
        if at.opened_unix_ms and stage.feeds != new.stage(stage.name).feeds:
            raise _refused(f"stage {stage.name} has run, and now feeds other stages")
        if stage.name not in names:
            continue
        before, after = (_work(each, codecs) for each in (stage, new.stage(stage.name)))
        # A failed job keeps its place in the line of its order key; see `option_changes`.
        orders = [[call.order for call in each.calls] for each in (stage, new.stage(stage.name))]
        if before != after or (at.state is not StageState.DONE and orders[0] != orders[1]):
            found.append(stage.name)
    return found


def with_new_jobs(run: Run, spec: Pipeline, *, hooked: bool) -> Run:
    """Return a retried run whose stages that have yet to open describe the jobs of `spec`."""
    for name, new in first_run(spec, 0, hooked=hooked).stages.items():
        if not (at := run.stages[name]).opened_unix_ms:
            at = replace(at, listed=new.listed, checked=new.checked, hooked=new.hooked)
            run = run.with_stage(name, at)
    return run


def _work(stage: Stage, codecs: Codecs | None) -> object:
    """Return all that decides the results of a stage."""
    calls = [
        (call.name, call.args if codecs is None else codecs.decode_args(call.name, call.args))
        for call in stage.calls
    ]
    source = stage.for_each or stage.collect
    bare = source and replace(source, call=JobTemplate(""))
    return calls, bare, stage.inputs, stage.id_arg, set(stage.awaits), stage.when, stage.skip_if


def only_stage(pipeline: Pipeline, name: str) -> Pipeline:
    """Return a pipeline that runs one stage of another by itself.

    Raises:
        Refused: there is no such stage, or it takes data from other stages.
    """
    names = [each.name for each in pipeline.stages]
    if name not in names:
        raise Refused(f"pipeline {pipeline.name} has no stage {name!r}, but {', '.join(names)}")
    stage = pipeline.stage(name)
    if stage.added_args or stage.for_each or stage.collect or stage.feeds or name in pipeline.fed:
        raise Refused(
            f"stage {name} exchanges data with other stages, so it runs alone only for a due time "
            "that has succeeded and whose pipeline is still kept"
        )
    alone = replace(stage, after=(), when="success", removes=None)
    if alone.needs:
        alone = replace(alone, gate=None, gate_timeout=0, on_timeout="fail")
    return replace(pipeline, name=f"{pipeline.name}.{name}"[-NAME_CHARS_MAX:], stages=(alone,))


def with_stage_of(old: Pipeline, new: Pipeline, name: str) -> Pipeline:
    """Return a definition in which one stage is replaced by, or added from, another definition."""
    stages = {each.name: each for each in old.stages} | {name: new.stage(name)}
    return replace(old, stages=tuple(stages.values()))


def _refused(why: str) -> Refused:
    return Refused(f"the retry cannot use this definition: {why}; start the pipeline anew")
