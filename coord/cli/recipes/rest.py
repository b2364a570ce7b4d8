"""The option `--exec COMMAND...`, which takes the rest of the command line."""

from collections.abc import Callable
from typing import Any

import click

REST = "--exec"
_META = "coord.cli.recipes.rest"


class RestCommand(click.Command):
    """A command whose option `--exec` takes all following arguments."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Split off the arguments after `--exec`, then parse those before it."""
        own = args.index("--") if "--" in args else len(args)
        if REST in args[:own]:
            at = args.index(REST)
            rest = args[at + 1 :]
            if rest[:1] == ["--"]:
                rest = rest[1:]
            if not rest:
                raise click.UsageError(f"{REST} needs a command after it", ctx)
            ctx.meta[_META] = tuple(rest)
            args = args[:at]
        return super().parse_args(ctx, args)


def rest_option(words: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add `--exec COMMAND...`, passed as the tuple `command`, which is empty by default."""

    def rest(ctx: click.Context, parameter: click.Parameter, value: object) -> tuple[str, ...]:
        found: tuple[str, ...] = ctx.meta.get(_META, ())
        return found

    return click.option(REST, "command", metavar="COMMAND...", callback=rest, help=words)
