"""Loads a pipeline for `coord pipeline start` from a file, stdin or a module."""

import sys
from importlib import import_module
from pathlib import Path

import click

from coord.cli.jobs.parts.data_files import DataFile
from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.pipelines.building.pipeline_data import encoded_pipeline, pipeline_from
from coord.workers.pipelines.spec import Pipeline
from coord.workers.reconcile.reconciler import collecting


def find_pipeline(source: str, catalog: Catalog | None = None) -> Pipeline:
    """Return the pipeline of a file, "-" or module:attribute.

    Args:
        source: in a module, the attribute must be a Pipeline or a function that returns one.
        catalog: gives the codecs and the options that a file leaves open, and checks its arguments.

    Raises:
        BadParameter: the module has no pipeline.
        Misuse: the file has no valid pipeline; the message names the place.
    """
    catalog = catalog or Catalog()
    if names_attribute(source):
        return encoded_pipeline(_from_module(source), catalog)
    file = DataFile.read(source)
    catalog.add_source(file.text)
    try:
        return pipeline_from(file.data, catalog)
    except Misuse as error:
        detail = f"{file.name} is not a pipeline: {error} (line {file.line_of(str(error))})"
        raise Misuse(detail) from None


def names_attribute(source: str) -> bool:
    """Tell whether a source is module:attribute rather than a file."""
    return ":" in source and not Path(source).exists()


def import_attribute(source: str) -> object:
    """Return module:attribute; raise BadParameter if there is none."""
    module, _, attribute = source.partition(":")
    if "" not in sys.path:
        sys.path.insert(0, "")  # as `python -m` does
    try:
        with collecting():  # importing it must not deploy its schedules
            return getattr(import_module(module), attribute)
    except (ImportError, AttributeError, TypeError, ValueError) as error:
        raise _bad(f"{source}: {error}") from None


def _from_module(source: str) -> Pipeline:
    definition = import_attribute(source)
    if callable(definition):
        try:
            definition = definition()
        except Exception as error:
            raise _bad(f"{source}: {error!r}") from error
    if not isinstance(definition, Pipeline):
        raise _bad(f"{source} is a {type(definition).__name__}, not a Pipeline")
    return definition


def _bad(detail: str) -> click.BadParameter:
    return click.BadParameter(detail, param_hint="SOURCE")
