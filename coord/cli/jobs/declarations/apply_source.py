"""Reads the definitions for `coord apply` from a file or from code, and computes their changes."""

import asyncio
import inspect
from pathlib import Path
from typing import Any

import click
from attrs import evolve, frozen

from coord.cli.jobs.parts.application import named_app
from coord.cli.jobs.parts.data_files import DataFile
from coord.cli.jobs.parts.pipeline_source import find_pipeline, import_attribute, names_attribute
from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.declarations.document import InvalidEntry, locate_errors, parse_manifest
from coord.workers.declarations.releases import Release
from coord.workers.declarations.store import ManifestStore
from coord.workers.pipelines.spec import Pipeline
from coord.workers.reconcile.kind import Definition
from coord.workers.reconcile.plan import Change
from coord.workers.reconcile.reconciler import collecting, source_name


@frozen
class Source:
    """A source's validated definitions, including removals, and the changes that they make."""

    name: str
    definitions: list[Definition[Any]]
    changes: list[Change]
    release: Release | None = None
    """For the declarations of an application, which its workers store too."""


async def read_sources(
    store: ManifestStore, file: str | None, named: str | None, name: str | None, **options: Any
) -> list[Source]:
    """Return the sources that the options of a command name; code may have several.

    Raises:
        Misuse, UsageError: a source is invalid; for a file, the message names the line.
    """
    if file and named:
        raise click.UsageError("pass only one FILE")
    file = file or named
    if file and not names_attribute(file):
        return [await _from_file(store, file, name, options)]
    loaded = named_app()  # also for a function, because it gives the space and the codecs
    if loaded is None:
        raise click.UsageError("give a FILE, or name the application with -A")
    path = file or loaded.path
    declared = dict(loaded.declared.sources)
    if file:  # on a thread, because it may use the blocking methods of its application
        declared = await asyncio.get_running_loop().run_in_executor(None, _declared_by, file)
    takes_over = not file and name == loaded.app._release[0]
    if takes_over:
        name = None
    application_sources = (
        [] if file else await of_application(store, loaded.app, options, takes_over=takes_over)
    )
    if application_sources and not declared and name is None:
        return application_sources
    if not declared and name is None:
        detail = (
            f"{path} declares no schedules, gates or limits; if this is intended, pass --source"
        )
        raise Misuse(detail)
    guessed_name = None
    if "" in declared or not declared:
        if name is None:
            name = guessed_name = file or path.partition(":")[0]
        declared[name] = declared.pop("", []) + declared.get(name, [])
    elif name is not None and list(declared) != [name]:
        raise click.UsageError(
            f"--source does not match the sources that {path} declares: {', '.join(declared)}"
        )
    sources = {
        source_name: await _diff_source(store, source_name, declared[source_name], {}, **options)
        for source_name in declared
    }
    if guessed_name is not None:
        _refuse_removals(sources[guessed_name], f"pass --source {guessed_name}")
    return [*application_sources, *sources.values()]


async def of_application(
    store: ManifestStore, app: App, options: dict[str, Any], *, takes_over: bool = False
) -> list[Source]:
    """Return the source for decorators such as `periodic`; none if they were never used.

    Raises:
        Misuse: the source belongs to another application, and `takes_over` is not set.
    """
    release = app._release_in(store.client, store.reconciler.places)
    if not (takes_over or await release.has_work()):
        return []
    source = await _diff_source(store, release.source, await app._definitions(store), {}, **options)
    return [evolve(source, release=release)]


async def _from_file(
    store: ManifestStore, path: str, name: str | None, options: dict[str, Any]
) -> Source:
    def pipeline(source: str) -> Pipeline:
        location = source if names_attribute(source) else str(Path(path).parent / source)
        try:
            return find_pipeline(location, store.schedules.catalog)
        except (Misuse, click.BadParameter) as error:
            raise Misuse(f"pipeline {source!r}: {error}") from None

    file = DataFile.read(path)
    store.schedules.catalog.add_source(file.text)
    try:
        manifest = parse_manifest(file.data, store, pipeline)
        stated_name = name or manifest.source
        name = stated_name or Path(path).stem
        if name == "-":
            raise click.UsageError(
                "when reading standard input, pass --source or set `source` in the input"
            )
        entry_paths = {
            (definition.kind.name, definition.name): entry_path
            for entry_path, definition in manifest.definitions.items()
        }
        source = await _diff_source(
            store, name, [*manifest.definitions.values()], entry_paths, **options
        )
    except InvalidEntry as error:
        message = str(error)
        line = file.line_of(message.removeprefix(error.subject), error.path)
        raise Misuse(f"{file.name}, line {line}: {message}") from None
    if not stated_name:
        _refuse_removals(source, f"add `source: {name}` to {file.name}")
    return source


def _refuse_removals(source: Source, remedy: str) -> None:
    """Keep a source that is only named after its file from removing entries of another file."""
    absent = [
        f"{definition.kind.name} {definition.name}"
        for definition in source.definitions
        if definition.value is None
    ]
    if absent:
        more = f" and {len(absent) - 1} more" if absent[1:] else ""
        detail = (
            f"this would remove {absent[0]}{more} of the source {source.name!r}, which another "
            f"file with the same name may have declared. If you have deleted that yourself, "
            f"{remedy}. Otherwise, give this source a name of its own"
        )
        raise Misuse(detail)


async def _diff_source(
    store: ManifestStore,
    name: str,
    declared: list[Definition[Any]],
    entry_paths: dict[tuple[str, str], tuple[str | int, ...]],
    prune: bool,
    **settings: Any,
) -> Source:
    name = source_name(name)
    definitions = await store.with_removals(name, declared, **settings)
    definitions = [
        definition for definition in definitions if prune or definition.value is not None
    ]
    changes = []
    for definition in definitions:
        with locate_errors(entry_paths.get((definition.kind.name, definition.name), ())):
            changes += await store.reconciler.diff(name, [definition])
    return Source(name, definitions, changes)


def _declared_by(function: str) -> dict[str, list[Definition[Any]]]:
    declare = import_attribute(function)
    if not callable(declare):
        raise click.UsageError(
            f"{function} is not a function; to use an application, pass it with -A"
        )
    with collecting() as collected:
        if inspect.iscoroutine(result := declare()):
            asyncio.run(result)
    return collected.sources
