"""Help that leads with the options that most people need."""

from collections.abc import Iterable
from typing import Any

import click


class CommonFirstCommand(click.Command):
    """A command with many options, of which `common` names the parameters to list first."""

    def __init__(self, name: str | None, *, common: Iterable[str] = (), **attributes: Any) -> None:
        super().__init__(name, **attributes)
        self.common = tuple(common)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the common options, and then the others."""
        sections: dict[str, list[tuple[str, str]]] = {"Common options": [], "Options": []}
        for option in self.get_params(ctx):
            if not isinstance(option, click.Option):
                continue
            if record := self._shown(option).get_help_record(ctx):
                title = "Common options" if option.name in self.common else "Options"
                sections[title].append(record)
        for title, records in sections.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)

    def _shown(self, option: click.Option) -> click.Option:
        """Return an option as the help describes it."""
        return option
