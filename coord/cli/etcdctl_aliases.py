"""Commands with etcdctl's names as aliases."""

from collections.abc import Mapping
from typing import Any

import click


class GroupWithOtherNames(click.Group):
    """A group whose commands have aliases; the help shows only the main name."""

    def __init__(self, *args: Any, other_names: Mapping[str, str], **kwargs: Any) -> None:
        """Create the group; `others` maps aliases to names."""
        super().__init__(*args, **kwargs)
        self._other_names = other_names

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a command by its name or alias."""
        return super().get_command(ctx, self._other_names.get(cmd_name, cmd_name))
