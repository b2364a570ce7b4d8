"""Reads options also from environment variables and a file, for long-running commands.

This applies to all options of a `ConfigurableCommand`. The values found are inserted before the
arguments of the command line, so that click converts and checks all of them in the same way.
"""

import copy
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any
lazy import difflib

import click
import msgspec

from coord.cli.option_help import CommonFirstCommand
from coord.cli.settings_file import option_name, read_settings
from coord.client.config.settings import ENDPOINTS_VARIABLE, names_cluster
from coord.errors import Misuse

_SOURCES = f"{__name__}.sources"
_SERVICE_LINK = re.compile(r"_SERVICE_(HOST|PORT\w*)=|_PORT_\d+_(TCP|UDP|SCTP)\w*=|_PORT=\w+://")
"""Matches what Kubernetes sets in every pod for each service, such as one named coord-worker."""


class Setting(msgspec.Struct, frozen=True):
    """An option from a variable or file.

    Attributes:
        option: name of the option.
        value: the text of a variable, or a value of TOML.
        source: where it came from, for messages.
    """

    option: click.Option
    value: Any
    source: str


class Sources(msgspec.Struct, frozen=True):
    """The sources of options that are not from the command line.

    Attributes:
        file: the settings file that was read; empty if none was.
        variables: the environment variables that were used.
        settings: all options found in either.
    """

    file: str = ""
    variables: tuple[str, ...] = ()
    settings: tuple[Setting, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.file or self.variables)

    def __str__(self) -> str:
        return ", ".join(filter(None, (self.file, *self.variables)))


def sources() -> Sources:
    """Return where the options of the running command came from."""
    setting_sources = click.get_current_context().meta.get(_SOURCES, Sources())
    assert isinstance(setting_sources, Sources)
    return setting_sources


class ConfigurableCommand(CommonFirstCommand):
    """A command whose options can be variables `COORD_<TABLE>_<OPTION>` and keys of a file.

    Args:
        name: name of the command.
        table: name of the command in variables and files, one of `settings_file.TABLES`; None:
            `name`.
        attributes: passed to CommonFirstCommand.
    """

    def __init__(
        self,
        name: str | None,
        *,
        table: str | None = None,
        **attributes: Any,
    ) -> None:
        super().__init__(name, **attributes)
        self.table = table or name or ""
        self._prefix = f"COORD_{self.table.upper()}_"
        self._config = click.Option(
            ["--config"],
            metavar="FILE",
            expose_value=False,
            help="Read options from this TOML file.",
        )
        # For programs that start the command, and must not be affected by the machine's settings.
        self._isolated = click.Option(
            ["--isolated"],
            is_flag=True,
            hidden=True,
            expose_value=False,
            help="Read options only from the command line.",
        )
        self.params += [self._config, self._isolated]

    def variables(self, option: click.Option) -> tuple[str, ...]:
        """Return the variables of an option, in order of precedence."""
        shared = (option.envvar,) if isinstance(option.envvar, str) else option.envvar or ()
        own = (self._prefix + name.replace("-", "_").upper() for name in _names(option))
        return (*own, *shared)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert the options from the environment and the file before those of the command line."""
        # The parser consumes the list.
        typed, _, _ = self.make_parser(ctx).parse_args(args=list(args))
        help_option = self.get_help_option(ctx)
        asks_for_help = help_option is not None and help_option.name in typed
        if ctx.resilient_parsing or asks_for_help or self._isolated.name in typed:
            return super().parse_args(ctx, args)
        setting_sources = self._find_settings(typed)
        ctx.meta[_SOURCES] = setting_sources
        origins = {setting.option.name: setting.source for setting in setting_sources.settings}
        try:
            words = [*_to_arguments(setting) for setting in setting_sources.settings]
            return super().parse_args(ctx, [*words, *args])
        except click.MissingParameter as error:
            if isinstance(error.param, click.Option):
                hint = error.param.get_error_hint(ctx)
                error.param_hint = f"{hint} (or {self.variables(error.param)[0]})"
            raise
        except click.BadParameter as error:
            error.ctx = ctx
            if error.param is not None and error.param.name in origins:
                error.param_hint = origins[error.param.name]
            raise

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command; add the sources of the options to errors."""
        try:
            return super().invoke(ctx)
        except Misuse as error:
            error.args = (_with_origins(str(error), ctx),)
            raise
        except click.UsageError as error:
            raise click.UsageError(_with_origins(error.format_message(), ctx), ctx) from error

    def _shown(self, option: click.Option) -> click.Option:
        """Return the option with its variables."""
        shown = copy.copy(option)
        if option in self.params:
            shown.envvar = self.variables(option)
            shown.show_envvar = True
        return shown

    def _find_settings(self, typed: Mapping[str, Any]) -> Sources:
        """Find the options that were not typed: first in the environment, then in the file."""
        options = [
            parameter
            for parameter in self.params
            if isinstance(parameter, click.Option) and not parameter.hidden
        ]
        self._refuse_unknown_variables(options)
        variables = {}
        settings = {}
        for option in options:
            for variable in self.variables(option):
                value = os.environ.get(variable, "").strip()
                if variable == ENDPOINTS_VARIABLE and not names_cluster(value):
                    continue  # "required" must not hide an address in the file
                if value and option.name not in typed and option.name not in settings:
                    settings[option.name] = Setting(option, value, variable)
                    variables[variable] = value
        config = settings.pop(self._config.name, None)
        file = typed.get(self._config.name) or (config.value if config else "")
        if file:
            for setting in self._read_file(file, options):
                if setting.option.name not in typed:
                    settings.setdefault(setting.option.name, setting)
        return Sources(file, tuple(variables), tuple(settings.values()))

    def _read_file(self, file: str, options: Iterable[click.Option]) -> Iterator[Setting]:
        known = {
            name: option
            for option in options
            if option is not self._config
            for name in _names(option)
        }
        file_settings = read_settings(file, self.table)
        if unknown := [
            _with_suggestion(name, known) for name in file_settings if name not in known
        ]:
            raise Misuse(
                f"{file}: unknown option for {self.table}: {', '.join(unknown)}; valid "
                f"options are {', '.join(sorted(known))}"
            )
        for name, value in file_settings.items():
            yield Setting(known[name], value, f"{name!r} in {file}")

    def _refuse_unknown_variables(self, options: Iterable[click.Option]) -> None:
        """Raise `Misuse` for variables with this command's prefix that name none of its options."""
        known = {*self.variables(option) for option in options}
        unknown = [
            _with_suggestion(name, known, self._prefix)
            for name in sorted(os.environ.keys() - known)
            if name.upper().replace("-", "_").startswith(self._prefix)
            and (value := os.environ[name].strip())
            and not _SERVICE_LINK.search(f"{name}={value}")
        ]
        if unknown:
            raise Misuse(
                f"unknown option for {self.table}: {', '.join(unknown)}; correct or unset the "
                "environment variable"
            )


def _names(option: click.Option) -> list[str]:
    """Return the long names of an option without dashes, or else its only name."""
    long = [name for name in option.opts if name.startswith("--")]
    return [option_name(name) for name in long or option.opts]


def _with_suggestion(name: str, known: Iterable[str], prefix: str = "") -> str:
    """Return an unknown name for a message, with a similar known one."""

    def letters(text: str) -> str:
        # Ignore a common prefix, which would make all names similar.
        return text.upper().replace("-", "_").removeprefix(prefix).replace("_", "")

    by_letters = {letters(known_name): known_name for known_name in known}
    matches = difflib.get_close_matches(letters(name), by_letters, n=1)
    return f"{name!r} (did you mean {by_letters[matches[0]]!r}?)" if matches else repr(name)


def _to_arguments(setting: Setting) -> list[str]:
    """Return the equivalent command line arguments."""
    option = setting.option
    value = setting.value
    name = option.opts[-1]
    try:
        if option.count:
            return [name] * click.IntRange(0, 100)(_text(value), option)
        if option.is_flag:
            is_on = click.BOOL(_text(value, or_bool=True), option)
            return [name] if is_on else option.secondary_opts[:1]
        parts = _parts(option, value)
        if not option.multiple and option.nargs == 1:
            return [name, ",".join(parts)]
        if len(parts) % option.nargs or (len(parts) != option.nargs and not option.multiple):
            raise click.BadParameter(f"expected {option.nargs} values, got {len(parts)}")
    except click.BadParameter as error:
        error.param = option
        raise
    starts = range(0, len(parts), option.nargs)
    return [*(name, *parts[start : start + option.nargs]) for start in starts]


def _parts(option: click.Option, value: Any) -> list[str]:
    """Return one or more values as text; a text with several values is split at commas."""
    if isinstance(value, list):
        # A nested list is one occurrence of an option that takes several values.
        flat = [*(element if isinstance(element, list) else [element]) for element in value]
        return [_text(part) for part in flat]
    text = _text(value, or_bool=option.type is click.BOOL)
    if option.multiple or option.nargs != 1:
        return [part.strip() for part in text.split(",") if part.strip()]
    return [text]


def _text(value: Any, *, or_bool: bool = False) -> str:
    is_wrong = isinstance(value, bool) and not or_bool
    if is_wrong or not isinstance(value, str | int | float) or "\0" in str(value):
        wanted = "true or false" if or_bool else "text (without NUL) or a number"
        raise click.BadParameter(f"needs {wanted}")
    return str(value)


def _with_origins(message: str, ctx: click.Context) -> str:
    """Add the sources of the options named in a message."""
    setting_sources = ctx.meta.get(_SOURCES, Sources())
    origins = [
        setting.source
        for setting in setting_sources.settings
        if any(_mentions(message, name) for name in _names(setting.option))
    ]
    return f"{message} (from {', '.join(origins)})" if origins else message


def _mentions(message: str, name: str) -> bool:
    words = re.escape(name).replace(r"\-", "[-_ ]")
    return re.search(rf"(?<![\w-]){words}(?![\w=-])", message) is not None
