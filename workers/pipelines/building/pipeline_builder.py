"""Writes a pipeline as calls of job functions that take each other's results.

The product is an ordinary `Pipeline`. The methods of `Output` are typed as the values that they
stand for, so a type checker compares each result with the parameter that gets it.
"""

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Generic, Literal, TypedDict, TypeVar, Unpack, cast

from coord.aliases import Duration, milliseconds
from coord.errors import Misuse
from coord.workers.errors import BadArguments
from coord.workers.functions.call import Call, refuse_non_calls
from coord.workers.functions.foreign_tasks import ForeignTask, job_type_of
from coord.workers.functions.function import JobType
from coord.workers.gates.conditions import Condition, Timeout
from coord.workers.pipelines.building.comparable_constants import comparable_args, comparable_call
from coord.workers.pipelines.building.placeholder import Placeholder, refuse_nested
from coord.workers.pipelines.building.stages import listed, template_with
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.results import Failure
from coord.workers.pipelines.spec import (
    KEEP_MS_DEFAULT,
    Collect,
    ForEach,
    Pipeline,
    Stage,
    StageWhen,
)

R_co = TypeVar("R_co", covariant=True)


class Output(Generic[R_co]):  # noqa: UP046  # checkers would not infer its variance
    """A stage of a `PipelineBuilder`.

    Its methods return placeholders, which you pass as arguments to later stages.
    """

    __slots__ = ("_builder", "name")

    def __init__(self, name: str, builder: object) -> None:
        self.name: str = name
        self._builder = builder

    def __repr__(self) -> str:
        return f"Output(name={self.name!r})"

    def __str__(self) -> str:
        raise Misuse(f"{self.name} is a stage, not a string; use `.name` for its name")

    def result(self) -> R_co:
        """Return a placeholder for the result of the stage's only job; None if it was skipped."""
        return cast("R_co", Placeholder(self, self.name, "result"))

    def results(self) -> list[R_co]:
        """Return a placeholder for the list of all results of this stage."""
        return cast("list[R_co]", Placeholder(self, self.name, "results"))

    def each[T](self: Output[Sequence[T]]) -> T:
        """Return a placeholder that creates one job per item of the lists this stage returns."""
        return cast("T", Placeholder(self, self.name, "each"))

    def each_result(self) -> R_co:
        """Return a placeholder that creates one job per result of this stage, except None."""
        return cast("R_co", Placeholder(self, self.name, "each_result"))

    def failures(self) -> list[Failure]:
        """Return a placeholder for this stage's failed jobs, and the failures of other stages."""
        return cast("list[Failure]", Placeholder(self, self.name, "failures"))


_STAGE_REFERENCES = (Placeholder, Output)


class StageOptions(TypedDict, total=False):
    """The fields of a `Stage` that do not follow from its arguments."""

    after: Output[Any] | Sequence[Output[Any]]
    gate: Condition
    gate_timeout: Timeout
    partition_days_ago: int
    on_timeout: Literal["fail", "skip"]
    when: StageWhen
    skip_if: Literal["any", "all", "never"]
    on_failure: Literal["stop", "continue", "retry"]
    retries: int
    item_key: str
    repeat: bool
    removes: Output[Any] | Sequence[Output[Any]]


class PipelineBuilder:
    """Builds a pipeline stage by stage. A failed stage blocks only the stages that depend on it."""

    def __init__(self, name: str, *, timeout: Timeout = 0, keep: Duration | None = None) -> None:
        """Create an empty pipeline. Takes the same arguments as `Pipeline`."""
        self._name = name
        self._timeout = timeout
        self._keep_ms = KEEP_MS_DEFAULT if keep is None else milliseconds("keep", keep)
        self._stages: dict[str, Stage] = {}
        self._declared: list[str] = []

    def stage[**P, R](
        self,
        job: JobType[P, R] | ForeignTask[P, R],
        name: str = "",
        **options: Unpack[StageOptions],
    ) -> Callable[P, Output[R]]:
        """Return a function that takes the arguments of `job`, and adds a stage with that job.

        The returned function raises BadArguments for invalid arguments, and Misuse if the stage
        name is already in use.

        Args:
            job: the job function with its options, or a Django task.
            name: the name of the stage; by default, the function's name.
            options: see `Stage`.
        """
        job_type = job_type_of(job)
        name = name or job_type.name.rpartition(".")[2]
        self._declared.append(name)

        def add(*args: P.args, **kwargs: P.kwargs) -> Output[R]:
            arguments = (*args, *kwargs.values())
            refuse_nested(
                job_type.name,
                [argument for argument in arguments if not isinstance(argument, _STAGE_REFERENCES)],
                Output,
            )
            if any(isinstance(argument, _STAGE_REFERENCES) for argument in arguments):
                named = _bind_by_name(job_type, args, kwargs)
                sources = self._build_source_fields(job_type, named, options)
                return self._add_stage(name, sources, options)
            return self._add_listed_stage(name, [job_type.call(*args, **kwargs)], options)

        return add

    def calls[R](
        self, name: str, calls: Iterable[Call[R]], **options: Unpack[StageOptions]
    ) -> Output[R]:
        """Add a stage with a fixed list of jobs.

        Raises:
            Misuse: the name is taken, or a call has a delay or a placeholder.
        """
        calls = tuple(calls)
        refuse_non_calls(calls)
        for call in calls:
            refuse_nested(call.name, call.args, Output)
        return self._add_listed_stage(name, calls, options)

    def build(self) -> Pipeline:
        """Return the pipeline, to be started or scheduled.

        Raises:
            Misuse: the pipeline cannot run; the message says what is wrong.
        """
        for name in self._declared:
            if name not in self._stages:
                raise Misuse(f"stage {name!r} was never given its arguments: write stage(...)()")
        stages = tuple(self._stages.values())
        pipeline = Pipeline(
            self._name, stages, keep_ms=self._keep_ms, fail_fast=False, timeout=self._timeout
        )
        check(pipeline)
        return pipeline

    def _add_listed_stage(
        self, name: str, calls: Iterable[Call[Any]], options: StageOptions
    ) -> Output[Any]:
        if options.get("item_key"):
            calls = map(comparable_call, calls)
        return self._add_stage(name, {"jobs": listed(*calls)}, options)

    def _add_stage(self, name: str, sources: dict[str, Any], options: StageOptions) -> Output[Any]:
        """Add a stage, or raise Misuse if its name is taken or an option is unknown."""
        if name in self._stages:
            raise Misuse(f"two stages are named {name!r}; rename one with name=...")
        fields: dict[str, Any] = dict(options)
        for option in sorted(fields.keys() - StageOptions.__annotations__.keys()):
            valid_options = ", ".join(StageOptions.__annotations__)
            raise Misuse(f"stage {name!r}: no option {option!r}; valid options: {valid_options}")
        for option in fields.keys() & {"after", "removes"}:
            outputs = fields[option]
            fields[option] = tuple(
                map(
                    self._get_stage_name,
                    [outputs] if isinstance(outputs, Output | str) else outputs,
                )
            )
        self._stages[name] = Stage(name, **sources, **fields)
        return Output(name, self)

    def _build_source_fields(
        self, job: JobType[..., Any], arguments: dict[str, object], options: StageOptions
    ) -> dict[str, Any]:
        """Return the fields of a stage that say where its jobs and their arguments come from."""
        for arg in (arg for arg, value in arguments.items() if isinstance(value, Output)):
            ways = ".result(), .results(), .each() or .each_result()"
            raise BadArguments(f"{job.name}: {arg} is a stage; pass its {ways}")
        placeholders = {
            arg: value for arg, value in arguments.items() if isinstance(value, Placeholder)
        }
        fixed_args = job.signature.bind_some(
            {arg: arguments[arg] for arg in arguments if arg not in placeholders}
        )
        if options.get("item_key"):
            fixed_args = comparable_args(fixed_args, job.signature.restore_some)
        call = template_with(job, fixed_args)
        inputs = dict[str, str | tuple[str, ...]]()
        sources: dict[str, Any] = {}
        for arg, reference in placeholders.items():
            source = self._get_stage_name(reference.source_)
            kind = reference.kind_
            if kind in ("result", "results"):
                inputs[arg] = source if kind == "result" else (source,)
            elif sources:
                raise Misuse(f"{job.name}: use at most one of each(), each_result() and failures()")
            elif kind == "failures":
                sources["collect"] = Collect((source,), call, failures_arg=arg)
            else:
                sources["for_each"] = ForEach(source, call, arg, whole=kind == "each_result")
        return (sources or {"jobs": (call,)}) | {"inputs": inputs}

    def _get_stage_name(self, output: object) -> str:
        """Return the name of an `Output`; raise Misuse unless this builder created it."""
        if not isinstance(output, Output) or output._builder is not self:
            raise Misuse(f"{output!r} is not a stage of pipeline {self._name!r}")
        return output.name


def _bind_by_name(
    job: JobType[..., Any], args: Sequence[object], kwargs: dict[str, object]
) -> dict[str, object]:
    """Return a call's arguments by name; raise BadArguments if they do not fit `job`."""
    try:
        inspect.Signature(job.signature.parameters).bind(*args, **kwargs)
    except TypeError as error:
        raise BadArguments(f"{job.name}: {error}") from None
    return (
        dict(zip((parameter.name for parameter in job.signature.parameters), args, strict=False))
        | kwargs
    )
