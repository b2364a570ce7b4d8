"""Parses a job's arguments and options."""

from collections.abc import Mapping, Sequence
from typing import Any

import click

from coord.cli.jobs.parts.data_files import DataFile, parse_json
from coord.cli.moments import moment
from coord.workers.app.load import load_app
from coord.workers.functions.call import Call
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.catalog import guess as guess
from coord.workers.jobs.calls.option_types import OptionChanges
from coord.workers.jobs.calls.options import Unique
from coord.workers.jobs.calls.order import Order


def typed_call(
    name: str,
    app: str | None,
    pairs: Sequence[str],
    given: str | None,
    changes: OptionChanges,
    catalog: Catalog | None = None,
) -> Call[Any]:
    """Return the call for a command line.

    Args:
        name: name of the job.
        app: package.module:attribute, used to check name and arguments; None for no check.
        pairs: arguments as NAME=VALUE.
        given: alternatively, arguments as a JSON object, or @ and a file name.
        changes: options given on the command line.
        catalog: the declarations to use instead of `app`.

    Raises:
        Misuse: no such job, or arguments that do not fit.
        UsageError: not an object, or not a pair.
    """
    catalog = catalog or Catalog(load_app(app) if app else None)
    catalog.require(name)
    return catalog.call(name, typed_args(name, pairs, given, catalog), changes)


def typed_args(
    name: str, pairs: Sequence[str], json_text: str | None, catalog: Catalog
) -> dict[str, Any]:
    """Return the arguments on a command line, in plain form; see `typed_call`."""
    texts = split_pairs(pairs)
    if json_text is not None and texts:
        raise click.UsageError("--json and NAME=VALUE are mutually exclusive")
    return catalog.read(name, texts) if json_text is None else json_object(json_text, catalog)


def split_pairs(pairs: Sequence[str]) -> dict[str, str]:
    """Return NAME=VALUE pairs by name.

    Raises:
        UsageError: one is not a pair, or a name is given twice.
    """
    texts: dict[str, str] = {}
    for pair in pairs:
        name, separator, value = pair.partition("=")
        if not name or not separator:
            raise click.UsageError(f"{pair!r} is not NAME=VALUE")
        if name in texts:
            raise click.UsageError(f"{name} is given twice")
        texts[name] = value
    return texts


def json_object(given: str, catalog: Catalog | None = None) -> dict[str, Any]:
    """Return the arguments that `--json` gives: an object, or @ and the name of a file with one.

    Raises:
        Misuse: invalid JSON, or an unreadable file; the message gives the position.
        UsageError: not an object.
    """
    file = DataFile.read(given[1:]) if given.startswith("@") else None
    document = file.data if file else parse_json(given, "--json")
    if catalog:
        catalog.add_source(file.text if file else given)
    if not isinstance(document, dict):
        raise click.UsageError("--json needs an object that maps argument names to values")
    return document


def option_changes(said: Mapping[str, Any]) -> OptionChanges:
    """Convert click's options to job options. Omitted ones keep the job's defaults."""
    changes = {name: value for name, value in said.items() if value not in (None, ())}
    per_queue = changes.pop("unique_per_queue", False)
    if key := changes.pop("unique_key", None):
        window_ms = changes.pop("unique_for_ms", 0)
        policy = changes.pop("unique_policy", "reject")
        wait_max_ms = changes.pop("unique_wait_max_ms", 0)
        changes["unique"] = Unique(
            key=key,
            window_ms=window_ms,
            policy=policy,
            wait_max_ms=wait_max_ms,
            per_queue=per_queue,
        )
    elif per_queue:
        raise click.UsageError("--unique-per-queue needs --unique")
    elif changes.keys() & {"unique_for_ms", "unique_policy", "unique_wait_max_ms"}:
        raise click.UsageError("--debounce-max, --unique-for and --when-taken need --unique")
    if "order_key" in changes:
        changes["order"] = Order(changes.pop("order_key"), changes.pop("on_dead", "block"))
    elif "on_dead" in changes:
        raise click.UsageError("--on-dead needs --order")
    if at := changes.get("at"):
        changes["at"] = moment(at, "--at")
    result: OptionChanges = changes  # type: ignore[assignment]  # names are those of click's options
    return result
