"""Loads a pipeline for `coord pipeline start` from a file, stdin or a module."""

import sys
from importlib import import_module
from pathlib import Path

import click
import msgspec

from coord.cli.jobs.data_files import read_data
from coord.errors import ErrorCode, Misuse
from coord.process.text_files import STDIN
from coord.workers.pipelines.spec import Pipeline


def find_pipeline(source: str) -> Pipeline:
    """Return the pipeline of a file, "-" or module:attribute.

    Args:
        source: in a module, the attribute must be a Pipeline or a function that returns one.

    Raises:
        BadParameter: the module has no pipeline.
        Misuse: the file has no valid pipeline; the message names the place.
    """
    module, colon, attribute = source.partition(":")
    if colon and not Path(source).exists():
        return _imported(source, module, attribute)
    data = read_data(source)
    try:
        return msgspec.convert(data, Pipeline)
    except msgspec.ValidationError as error:
        where = STDIN if source == "-" else source
        raise Misuse(f"{where} is not a pipeline: {error}", ErrorCode.INVALID_OPTION) from None


def _imported(source: str, module: str, attribute: str) -> Pipeline:
    if "" not in sys.path:
        sys.path.insert(0, "")  # as `python -m` does
    try:
        found = getattr(import_module(module), attribute)
    except (ImportError, AttributeError, TypeError, ValueError) as error:
        raise _bad(f"{source}: {error}") from None
    if callable(found):
        try:
            found = found()
        except Exception as error:
            raise _bad(f"{source}: {error!r}") from error
    if not isinstance(found, Pipeline):
        raise _bad(f"{source} is a {type(found).__name__}, not a Pipeline")
    return found


def _bad(detail: str) -> click.BadParameter:
    return click.BadParameter(detail, param_hint="SOURCE")
