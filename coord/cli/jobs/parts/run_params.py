"""The option `--param`, which gives the parameters of a run."""

from collections.abc import Mapping, Sequence

import click

from coord.cli.jobs.parts.application import named_codecs
from coord.cli.jobs.parts.job_options import guess, split_pairs
from coord.workers.codecs.params import decode_run_params
from coord.workers.values.rounding import rounding_warning

param_option = click.option(
    "--param",
    "params",
    metavar="NAME=VALUE",
    multiple=True,
    help="A parameter for ctx.run.params; the value is JSON, or else text. May be repeated.",
)


def parse_params(pairs: Sequence[str], defaults: Mapping[str, object]) -> dict[str, object]:
    """Return parameters by name; one whose default is a text stays text, as in `zip=10115`.

    Raises:
        UsageError: a pair has no name, or a name is repeated.
    """
    params: dict[str, object] = {}
    defaults = decode_run_params(named_codecs(), defaults)
    for name, text in split_pairs(pairs).items():
        value = guess(text)
        stays_text = isinstance(defaults.get(name), str) and not isinstance(value, str)
        params[name] = text if stays_text else value
        if not isinstance(params[name], str) and (warning := rounding_warning(text)):
            click.echo(f"coord: parameter {name!r}: {warning}", err=True)
    return params
