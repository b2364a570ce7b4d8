"""The `coord` command: loads subcommands on demand, and reports errors in one line.

Other packages add subcommands through the entry point group `coord.commands`; built-in names take
precedence.
"""

import io
import os
import signal
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NoReturn
lazy from importlib.metadata import EntryPoint, entry_points

import click

from coord.cli.commands import COMMANDS as COMMANDS
from coord.cli.commands import GROUPS
from coord.cli.jobs.workers.early_fork import fork_if_worker
from coord.cli.lazy_commands import import_command
from coord.errors import CoordError
from coord.process.exit_codes import HELP, ExitCode, exit_code
from coord.process.one_release import ReleaseChanged, refuse_other_releases
from coord.process.terminal import escaped, escaping_output
from coord.version import VERSION

EXTENSIONS = "coord.commands"
_HINTS: dict[tuple[str | None, str], str] = {
    (command, option): hint
    for commands, options, hint in (
        ("coord", "-A --app", "put options after the command: coord worker start -A shop"),
        ("worker", "-A --app -Q --queues -c", "write coord worker start -A shop"),
        ("start dev", "--concurrency --workers -w --threads", "write -c or --slots"),
        ("start dev", "--loglevel -l", "write --log-level"),
        ("start dev", "--queue -q", "write -Q or --queues"),
        ("start", "--burst", "write --until-empty"),
        ("start", "--beat -B --with-scheduler", "omit it, because every worker runs schedules"),
    )
    for command in commands.split()
    for option in options.split()
}
"""Our spelling of what people are used to from other job queues, by command and option."""


class CommandLine(click.Group):
    """A group that imports a subcommand only when it is used."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all subcommands."""
        return sorted({*COMMANDS, *_extensions()})

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the subcommands under their headings, without importing any."""
        groups = {
            heading: {name: line for name, (_, line) in group.items()}
            for heading, group in GROUPS.items()
        }
        groups["From other packages"] = {
            name: f"See coord {name} --help." for name in sorted(_extensions().keys() - COMMANDS)
        }
        width = max(len(name) for lines in groups.values() for name in lines)
        for heading, lines in groups.items():
            if lines:
                with formatter.section(heading):
                    formatter.write_dl([(name.ljust(width), line) for name, line in lines.items()])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return one subcommand."""
        place = COMMANDS.get(cmd_name)
        if place is not None:
            command = import_command(place)
        elif cmd_name in (extensions := _extensions()):
            command = extensions[cmd_name].load()
        else:
            return None
        assert isinstance(command, click.Command), f"{cmd_name} is not a click command"
        return command

    def main(
        self,
        args: Sequence[str] | None = None,
        prog_name: str | None = None,
        complete_var: str | None = None,
        standalone_mode: bool = True,
        **extra: Any,
    ) -> Any:
        """Run the command; report errors as one line on stderr and an exit code."""
        run = partial(super().main, args, prog_name, complete_var, standalone_mode=False, **extra)
        if not standalone_mode:
            return run()
        with fork_if_worker():
            self._run_and_exit(run)

    def _run_and_exit(self, run: Callable[[], object]) -> NoReturn:
        if os.getpid() == 1:
            signal.signal(signal.SIGTERM, _terminate)
        show_what_can_be_shown()
        refuse_other_releases()
        try:
            with escaping_output():
                result = run()
        except click.exceptions.NoArgsIsHelpError as error:
            click.echo(error.format_message())
            sys.exit(ExitCode.MISUSE)
        except click.ClickException as error:
            _complain(_one_line(error))
            sys.exit(error.exit_code)
        except click.Abort:
            sys.exit(ExitCode.INTERRUPTED)
        except CoordError as error:
            _complain(str(error))
            sys.exit(exit_code(error))
        except UnicodeEncodeError as error:
            # A text argument that is not UTF-8. Arguments that are bytes do not get here.
            if error.encoding != "utf-8":
                raise
            _complain(f"{error.object!r:.200} is not valid UTF-8")
            sys.exit(ExitCode.MISUSE)
        except (OSError, ReleaseChanged) as error:
            _complain(str(error))
            sys.exit(ExitCode.NOT_DONE)
        sys.exit(result if isinstance(result, int) else ExitCode.OK)


def show_what_can_be_shown() -> None:
    """Escape characters that the output's encoding lacks, instead of failing."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.errors == "strict":
            stream.reconfigure(errors="backslashreplace")


def _terminate(number: int, frame: object) -> None:
    """Take the default action of TERM, which Linux omits for process 1 of a container."""
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)  # ends a fork, which has inherited this handler
    os._exit(ExitCode.TERMINATED)


def _extensions() -> dict[str, EntryPoint]:
    return {point.name: point for point in entry_points(group=EXTENSIONS)}


def _one_line(error: click.ClickException) -> str:
    message = " ".join(error.format_message().split())
    context = error.ctx if isinstance(error, click.UsageError) else None
    option = error.option_name if isinstance(error, click.NoSuchOption) else ""
    if context is not None and (hint := _HINTS.get((context.command.name, option))):
        message = f"No such option {option}; {hint}"
    return f"{message} (see {context.command_path} --help)" if context is not None else message


def _complain(message: str) -> None:
    click.echo(f"coord: {escaped(message)}", err=True)


@click.command(cls=CommandLine, name="coord", epilog=HELP)
@click.version_option(VERSION, prog_name="coord")
def main() -> None:
    """Run background jobs, and the cluster that stores them.

    With an App in shop.py, start a worker and the console, and send a job from another terminal:

    \b
        coord dev -A shop
        coord job submit greet name=Ann -A shop
        coord job list
    """


if __name__ == "__main__":
    main()
