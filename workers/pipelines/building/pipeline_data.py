"""A pipeline as people write it in a file: its jobs name only the options that they change."""

from collections.abc import Iterator
from typing import Any

import attrs
import msgspec

from coord.aliases import resolved_data
from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.encoded import split_encoded
from coord.workers.jobs.fields.type_notes import as_input_tags
from coord.workers.pipelines.building.stage_keys import with_stage_key
from coord.workers.pipelines.building.stages import stage_call, with_codecs
from coord.workers.pipelines.checks import check_stage_count
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage, map_calls


def without_remarks(data: object, *, has_description: bool = False) -> object:
    """Return a mapping without the `x-` keys that hold YAML anchors.

    The key `description` is also removed, unless `has_description` is set.
    """
    if not isinstance(data, dict):
        return data
    names = {key: str(key).lower() for key in data}
    remark = None if has_description else "description"
    return {key: data[key] for key, name in names.items() if name != remark and name[:2] != "x-"}


def pipeline_from(data: object, catalog: Catalog) -> Pipeline:
    """Build a pipeline from plain data, adding declared options and checking arguments.

    Raises:
        Misuse: the data is not a pipeline, or a function does not accept its arguments. The
            message gives the location.
    """
    data = without_remarks(data)
    if isinstance(data, dict) and isinstance(data.get("stages"), list):
        check_stage_count(data["stages"])
        data["stages"] = [without_remarks(stage_data) for stage_data in data["stages"]]
    try:
        plain = resolved_data(data, Pipeline)
        pipeline = msgspec.convert(plain, Pipeline)
    except msgspec.ValidationError as error:
        raise Misuse(str(error)) from None
    written_calls = _iterate_call_data(plain)

    def complete_call(call: JobTemplate, stage: Stage) -> JobTemplate:
        path, call_data = next(written_calls)
        call = _as_input(call)
        changes = {name: getattr(call, name) for name in call_data if name not in ("name", "args")}
        try:
            call = msgspec.structs.replace(call, args=catalog.from_json(call.name, call.args))
            args, encoded = split_encoded(call.args)
            checked_call = catalog.call(call.name, args, changes, (*stage.added_args, *encoded))
            call = _apply_options(
                call,
                checked_call.options,
                checked_call._tag_templates,
                has_own_time="retry_for_ms" in changes,
            )
            has_all_args = not (stage.added_args or encoded)
            return with_stage_key(call, checked_call, has_all_args=has_all_args)
        except Misuse as error:
            raise Misuse(f"{error} - at `{path}`") from None

    return encoded_pipeline(map_calls(pipeline, complete_call), catalog)


def pipeline_as_data(pipeline: Pipeline, catalog: Catalog) -> Any:
    """Convert a pipeline to plain data, omitting options that equal the declared ones."""
    pipeline = map_calls(pipeline, lambda call, _: _as_input(call))
    plain = msgspec.to_builtins(pipeline, builtin_types=(bytes,))
    calls = (*stage.calls for stage in pipeline.stages)
    for call, (_, call_data) in zip(calls, _iterate_call_data(plain), strict=True):
        options = catalog.options(call.name) or JobOptions()
        declared = _apply_options(call, options, options.tags)
        for name in JobTemplate.__struct_fields__:
            if name in ("name", "args"):
                continue
            call_data.pop(name, None)
            if getattr(call, name) != getattr(declared, name):
                call_data[name] = msgspec.to_builtins(getattr(call, name))
        if call_data.get("partition"):
            call_data["latest_wins"] = call.latest_wins
    return plain


def _as_input(call: JobTemplate) -> JobTemplate:
    return msgspec.structs.replace(call, tags=as_input_tags(call.tags))


def _apply_options(
    call: JobTemplate,
    options: JobOptions,
    tag_templates: tuple[str, ...],
    *,
    has_own_time: bool = False,
) -> JobTemplate:
    """Rebuild a job template with `options`, except for their delay and start time.

    The template stores `retry_for` only if `has_own_time` is set.
    """
    declared = None if has_own_time else options
    # The stage decides when the job starts.
    return stage_call(
        call.name, attrs.evolve(options, delay_ms=0, at=None), call.args, declared, tag_templates
    )


def _iterate_call_data(plain: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the JSON path and the data of each call, in the order of `Stage.calls`."""
    for stage_index, stage in enumerate(plain["stages"]):
        if source := next((key for key in ("for_each", "collect") if stage.get(key)), None):
            yield f"$.stages[{stage_index}].{source}.call", stage[source]["call"]
        else:
            for job_index, call in enumerate(stage.get("jobs", ())):
                yield f"$.stages[{stage_index}].jobs[{job_index}]", call


def encoded_pipeline(pipeline: Pipeline, catalog: Catalog) -> Pipeline:
    """Apply the application's codecs, if all jobs are its own and none is encoded yet."""
    app = catalog.app
    calls = [*stage.calls for stage in pipeline.stages]
    if app is None or app.codecs is None or any(split_encoded(call.args)[1] for call in calls):
        return pipeline
    functions = {call.name: app._find(call.name) for call in calls}
    if not all(functions.values()):
        catalog.warnings.add(
            "the pipeline contains jobs of another application, so no codecs are applied"
        )
        return pipeline
    plain_results = {
        name for name, runnable in functions.items() if runnable and runnable.plain_result
    }
    return with_codecs(pipeline, app.codecs, plain_results)
