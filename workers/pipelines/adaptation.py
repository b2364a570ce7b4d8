"""Applies a changed pipeline definition to a run that has already started. No I/O.

Finished work stays finished, whichever stages are added, renamed or removed. A partly completed
stage keeps its original jobs, unless the request asks to rerun it from the beginning.

For each change to a stage, a repair does this:

- added: runs the new stage. Later stages that have already finished do not run again.
- removed: runs no more jobs of that stage, and ignores its failures.
- renamed: keeps the stage's completed work and, for this run, its old name. coord recognises the
  stage if it has the same arguments or source, and also the same function.
- replaced, which means that only the input and the position in the graph are the same: like a
  renamed stage. But if it has completed work, a person must choose to keep or to rerun that.
- different functions or arguments: uses the new calls if the stage has no completed jobs or
  restarts anyway. Otherwise the stage keeps its original jobs, with a warning and an entry in
  `lacks`. Another class of an argument counts too, if the run's definition records any classes.
"""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from graphlib import CycleError, TopologicalSorter

from attrs import field, frozen
from msgspec.structs import replace

from coord.errors import Refused
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.type_notes import unseal_note_headers
from coord.workers.jobs.fields.encoded import is_encoded
from coord.workers.jobs.fields.names import NAME_CHARS_MAX
from coord.workers.jobs.fields.type_notes import comparable_notes, notes_in_headers
from coord.workers.pipelines.renames import detect_renames, with_names
from coord.workers.pipelines.run import STAGE_ENDED, Run, StageRun, StageState, encode
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.start import SPEC_BYTES_MAX, build_initial_run

_REMOVED = "it was removed from the definition, with failed jobs"


@frozen
class Adaptation:
    """A new definition, adapted so that an existing run can continue with it.

    Attributes:
        spec: the adapted definition, which uses the run's stage names.
        run: the run, with the failures of removed, partly completed stages cleared.
        changed: the stages that have opened, and whose jobs must be replaced.
        outworn: the stages that keep jobs which the definition no longer has.
        names: maps the new name of each renamed stage to its name in the run.
        replaced: those of `outworn` with finished work that now have another name and function.
    """

    spec: Pipeline
    run: Run
    changed: tuple[str, ...] = ()
    outworn: tuple[str, ...] = ()
    names: Mapping[str, str] = field(factory=dict)
    replaced: tuple[str, ...] = ()

    @property
    def has_newly_outworn_stage(self) -> bool:
        """Whether a stage keeps its original jobs, and the run has not recorded that yet."""
        return any(not self.run.stages[name].is_outworn for name in self.outworn)


def adapt_definition(
    old: Pipeline,
    new: Pipeline,
    run: Run,
    finished: Collection[str],
    redone: Callable[[Pipeline, Mapping[str, str]], Collection[str]],
    codecs: Codecs | None,
) -> Adaptation:
    """Adapt the definition `new` to a run that started with the definition `old`.

    Args:
        old, run: the stored definition and progress.
        new: a valid definition.
        finished: the stages in which a job has succeeded or recorded a step.
        redone: returns the stages that may lose finished work, given `spec` and `names`.
        codecs: for comparing arguments.

    Raises:
        Refused: the run cannot continue with it; the message says why.
    """
    if new.name != old.name:
        raise _build_refusal(f"it is named {new.name}, but the run is named {old.name}")
    if any(run.stages[stage.name].listed and not stage.calls for stage in old.stages):
        raise _build_refusal(f"the stored definition is larger than {SPEC_BYTES_MAX} bytes")
    started_stages = {
        stage_name
        for stage_name, stage_run in run.stages.items()
        if stage_run.opened_unix_ms or stage_run.state is StageState.DONE
    }
    name_map = detect_renames(old, new, started_stages, partial(_get_comparable_args, codecs))
    stages = {
        renamed_stage.name: renamed_stage
        for renamed_stage in (with_names(stage, name_map) for stage in new.stages)
    }
    rerun_stages = redone(replace(new, stages=tuple(stages.values())), name_map)
    # A definition without notes may be from 0.10.0, which did not record classes.
    has_notes = any(notes_in_headers(call.headers) for stage in old.stages for call in stage.calls)
    # Decide for each stage that has opened whether it gets the new jobs (changed), or keeps its old
    # jobs although the definition differs (outworn).
    changed_stages = []
    outworn_stages = []
    replaced_stages = []
    for old_stage in (stage for stage in old.stages if run.stages[stage.name].opened_unix_ms):
        name = old_stage.name
        stage_run = run.stages[old_stage.name]
        new_stage = stages.get(old_stage.name)
        if new_stage is None:
            # Keep a placeholder. The results stay stored under this name, so the stage must not
            # start from the beginning if a later definition adds it again.
            stages[name] = _build_removed_stage(old_stage)
            if name not in finished and not _should_keep_jobs(stage_run, old_stage, new_stage):
                changed_stages.append(name)
            run = run.with_stage(name, _without_failure(stage_run, is_finished=name in finished))
        elif not (
            _has_different_jobs(old_stage, new_stage, stage_run, codecs)
            or (has_notes and _list_classes(old_stage, codecs) != _list_classes(new_stage, codecs))
        ):
            continue
        elif name not in rerun_stages and (
            name in finished or _should_keep_jobs(stage_run, old_stage, new_stage)
        ):
            stages[name] = _with_jobs_of(old_stage, new_stage)
            outworn_stages.append(name)
            has_other_functions = _function_names(old_stage) != _function_names(new_stage)
            if name in finished and name in name_map.values() and has_other_functions:
                replaced_stages.append(name)
        elif name in finished and old_stage.feeds != new_stage.feeds:
            raise _build_refusal(f"stage {name} has run, and now feeds other stages")
        else:
            changed_stages.append(name)
    # Add an empty stage for each name that a kept stage still refers to.
    for name in [*(*stage.needs, *stage.feeds) for stage in stages.values()]:
        stages.setdefault(name, Stage(name))
    spec = replace(new, stages=tuple(stages.values()))
    _check_size_and_cycles(spec)
    return Adaptation(
        spec, run, tuple(changed_stages), tuple(outworn_stages), name_map, tuple(replaced_stages)
    )


def _function_names(stage: Stage) -> set[str]:
    return {call.name for call in stage.calls}


def _has_different_jobs(old: Stage, new: Stage, stage_run: StageRun, codecs: Codecs | None) -> bool:
    """Tell whether a stage's work changed, or the order keys of a stage that is not done."""
    # A failed job keeps its place in the line of its order key; see `option_changes`.
    orders = [[call.order for call in stage.calls] for stage in (old, new)]
    is_reordered = stage_run.state is not StageState.DONE and orders[0] != orders[1]
    return is_reordered or _build_work_signature(old, codecs) != _build_work_signature(new, codecs)


def _list_classes(stage: Stage, codecs: Codecs | None) -> list[object]:
    """Return the classes and unset fields of each call's arguments, in a comparable form."""
    headers = (unseal_note_headers(codecs, call.name, call.headers) for call in stage.calls)
    return [comparable_notes(notes_in_headers(call_headers)) for call_headers in headers]


def _should_keep_jobs(stage_run: StageRun, old: Stage, new: Stage | None) -> bool:
    """Tell whether a changed stage in which no job has succeeded keeps its old jobs.

    A done or skipped stage does, unless it had no calls and is still defined. An active stage does
    if the new definition still has all of its functions.
    """
    if stage_run.state in (StageState.DONE, StageState.SKIPPED):
        return new is None or bool(old.calls)
    has_functions = new is not None and {call.name for call in old.calls} <= {
        call.name for call in new.calls
    }
    return has_functions and stage_run.state in (StageState.OPEN, StageState.RUNNING)


def _build_removed_stage(stage: Stage) -> Stage:
    """Build a removed stage's placeholder, which adds no jobs and tolerates failures."""
    return Stage(stage.name, on_failure="continue", feeds=stage.feeds)


def _without_failure(stage_run: StageRun, *, is_finished: bool) -> StageRun:
    """Clear a removed stage's pending work. If it failed with finished work, mark it done."""
    stage_run = replace(stage_run, listed=0, reviving=False)
    if is_finished and stage_run.state in STAGE_ENDED - {StageState.DONE, StageState.SKIPPED}:
        return replace(stage_run, state=StageState.DONE, cause=_REMOVED)
    return stage_run


def _with_jobs_of(old: Stage, new: Stage) -> Stage:
    """Return the stage `new` with the job source of `old`, and the feeds of both.

    If both iterate over the same results, the new job template is kept.
    """
    old_for_each = old.for_each
    new_for_each = new.for_each
    if (
        old_for_each
        and new_for_each
        and (old_for_each.stage, old_for_each.whole) == (new_for_each.stage, new_for_each.whole)
    ):
        return replace(new, feeds=tuple(dict.fromkeys((*old.feeds, *new.feeds))))
    return replace(
        new,
        jobs=old.jobs,
        for_each=old_for_each,
        collect=old.collect,
        inputs=old.inputs,
        id_arg=old.id_arg,
        feeds=tuple(dict.fromkeys((*old.feeds, *new.feeds))),
    )


def _check_size_and_cycles(spec: Pipeline) -> None:
    if len(encode(spec)) > SPEC_BYTES_MAX:
        raise _build_refusal(f"it takes more than {SPEC_BYTES_MAX} bytes")
    try:
        TopologicalSorter({stage.name: stage.needs for stage in spec.stages}).prepare()
    except CycleError as error:
        names = ", ".join(sorted(set(error.args[1])))
        raise _build_refusal(
            f"it reverses the order of {names}, and some of them have already run"
        ) from None


def with_new_jobs(run: Run, spec: Pipeline, *, hooked: bool) -> Run:
    """Return a retried run whose stages that have yet to open describe the jobs of `spec`."""
    for name, fresh_stage in build_initial_run(spec, 0, hooked=hooked).stages.items():
        if not (stage_run := run.stages[name]).opened_unix_ms:
            stage_run = replace(
                stage_run,
                listed=fresh_stage.listed,
                checked=fresh_stage.checked,
                hooked=fresh_stage.hooked,
            )
            run = run.with_stage(name, stage_run)
    return run


def _build_work_signature(stage: Stage, codecs: Codecs | None) -> object:
    """Return a comparable value of all the fields that determine a stage's results."""
    calls = [
        (call.name, call.args if codecs is None else codecs.decode_args(call.name, call.args))
        for call in stage.calls
    ]
    source = stage.for_each or stage.collect
    source_without_call = source and replace(source, call=JobTemplate(""))
    return calls, source_without_call, stage.inputs, stage.id_arg, stage.feeds


def _get_comparable_args(codecs: Codecs | None, call: JobTemplate) -> object:
    """Return the arguments of a call; without codecs, all that are encrypted look alike."""
    if codecs is not None:
        return codecs.decode_args(call.name, call.args)
    return {name: None if is_encoded(value) else value for name, value in call.args.items()}


def extract_stage(pipeline: Pipeline, name: str) -> Pipeline:
    """Return a pipeline that runs one stage of another by itself.

    Raises:
        Refused: there is no such stage, or it takes data from other stages.
    """
    names = [candidate.name for candidate in pipeline.stages]
    if name not in names:
        raise Refused(
            f"pipeline {pipeline.name} has no stage {name!r}; its stages are {', '.join(names)}"
        )
    stage = pipeline.stage(name)
    if stage.added_args or stage.for_each or stage.collect or stage.feeds or name in pipeline.fed:
        raise Refused(
            f"stage {name} exchanges data with other stages, so it can run alone only in a run "
            "that has succeeded and whose pipeline is still kept"
        )
    standalone_stage = replace(stage, after=(), when="success", removes=None)
    if standalone_stage.needs:
        standalone_stage = replace(
            standalone_stage, gate=None, gate_timeout=0, on_timeout="fail", partition_days_ago=0
        )
    return replace(
        pipeline, name=f"{pipeline.name}.{name}"[-NAME_CHARS_MAX:], stages=(standalone_stage,)
    )


def with_stage_of(old: Pipeline, new: Pipeline, name: str) -> Pipeline:
    """Return a definition in which one stage is replaced by, or added from, another definition."""
    stages = {stage.name: stage for stage in old.stages} | {name: new.stage(name)}
    if missing_names := [
        linked_name
        for linked_name in (*stages[name].needs, *stages[name].feeds)
        if linked_name not in stages
    ]:
        raise _build_refusal(
            f"stage {name} needs the stage {missing_names[0]}, which is not part of this run"
        )
    spec = replace(old, stages=tuple(stages.values()))
    _check_size_and_cycles(spec)
    return spec


def _build_refusal(why: str) -> Refused:
    return Refused(f"the run cannot continue with this definition: {why}")
