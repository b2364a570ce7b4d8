"""The options of the commands that approve or reject the results of a pipeline."""

import click

IF_RETRIES = click.option(
    "--if-retries",
    type=click.IntRange(0),
    metavar="N",
    help="Change nothing unless `retries` in `coord pipeline show -w json` is still N.",
)
ALLOW_OUTDATED = click.option(
    "--allow-outdated", is_flag=True, help="Approve even if the run is outdated or was replaced."
)
