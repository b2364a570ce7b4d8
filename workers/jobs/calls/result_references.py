"""Arguments that stand for results of a pipeline's stages, which are too large for a job."""

from collections.abc import Sequence
from typing import TypeGuard

from coord.workers.jobs.job import Job

_BY_NAME = "@results"


def results_by_name(stages: Sequence[str]) -> dict[str, object]:
    """Build a placeholder argument for stage results that are too large to store in a job."""
    return {_BY_NAME: list(stages)}


def named_results(job: Job) -> dict[str, list[str]]:
    """Return the stages that each placeholder argument of a job refers to."""
    return {arg: value[_BY_NAME] for arg, value in job.args.items() if is_reference(value)}


def is_reference(argument: object) -> TypeGuard[dict[str, list[str]]]:
    """Tell whether an argument is a placeholder from `results_by_name`."""
    return type(argument) is dict and argument.keys() == {_BY_NAME}
