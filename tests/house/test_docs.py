"""Every command teaches: help with an example, and a page that knows every option."""

import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from coord import recipes
from coord.cli.access import ACCESS_PARAMETERS
from coord.cli.main import main
from coord.workers.jobs.states import TRANSITIONS

ROOT = Path(__file__).resolve().parents[2]
PAGES = ROOT / "docs" / "commands"
# What the recipes are made with.
NOT_RECIPES = {
    "__init__", "decoding", "division", "errors", "expiry", "face", "gate_cycles", "gate_leaves",
    "gate_records", "hold", "line", "partition_view", "port", "timer", "waiting", "block_lock",
    "view", "object_store",
}  # fmt: skip
_COMMAND_LINE = re.compile(r"(?:^ *|`|\$[ (])coord ([^\n`|&#$)]+)", re.MULTILINE)
_LINK = re.compile(r"\]\((?!https?://|#|mailto:)([^)#\s]+)")
_PAGE_PATH = re.compile(r"(?<![\w/])docs/[\w/-]+\.(?:md|txt)\b")


def _commands() -> Iterator[tuple[str, click.Command]]:
    context = click.Context(main)
    for name in main.list_commands(context):
        command = main.get_command(context, name)
        assert command is not None
        yield from _with_subcommands(name, command)


def _with_subcommands(path: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    yield path, command
    if isinstance(command, click.Group):
        for name, child in sorted(command.commands.items()):
            if not child.hidden:  # a former name
                yield from _with_subcommands(f"{path} {name}", child)


COMMANDS = dict(_commands())


def _page(path: str) -> str:
    page = PAGES / f"{path.split()[0]}.md"
    assert page.exists(), f"no page docs/commands/{page.name}"
    return page.read_text()


@pytest.mark.parametrize("path", COMMANDS)
def test_every_command_has_help_with_an_example(path: str) -> None:
    words = COMMANDS[path].help or ""
    assert len(words.strip()) > 20
    _, _, example = words.partition("Example")
    assert f"coord {path.split()[0]}" in example


@pytest.mark.parametrize("path", COMMANDS)
def test_every_command_has_a_page_that_names_every_option(path: str) -> None:
    page = _page(path)
    assert f"# coord {path}\n" in page
    shared = (PAGES / "README.md").read_text()
    for parameter in COMMANDS[path].params:
        if isinstance(parameter, click.Option) and not parameter.hidden:
            where = shared if parameter.name in ACCESS_PARAMETERS else page
            for option in parameter.opts:
                assert f"`{option}`" in where, f"docs/commands: {path} {option}"


def test_every_page_is_of_a_command_and_is_listed() -> None:
    listed = (PAGES / "README.md").read_text()
    for page in PAGES.glob("*.md"):
        if page.name != "README.md":
            assert page.stem in COMMANDS
            assert f"({page.name})" in listed


@pytest.mark.parametrize("path", COMMANDS)
def test_every_option_says_what_it_does(path: str) -> None:
    for parameter in COMMANDS[path].params:
        if isinstance(parameter, click.Option) and not parameter.hidden:
            assert parameter.help, f"{path} {parameter.name}"


def test_every_recipe_has_a_page() -> None:
    pages = "".join(page.read_text() for page in (ROOT / "docs" / "recipes").glob("*.md"))
    shown = set(re.findall(r"\w+", " ".join(re.findall(r"from coord\.recipes import (.*)", pages))))
    modules = {path.stem for path in (ROOT / "recipes").glob("*.py")} - NOT_RECIPES
    names = [getattr(recipes, name) for name in vars(recipes)["__all__"]]
    homes = {found.__module__.rpartition(".")[2] for found in names if found.__name__ in shown}
    assert modules - homes - shown == set()


def test_every_link_between_pages_leads_somewhere(project_files: list[str]) -> None:
    dead = [
        f"{path}: {target}"
        for path in project_files
        if path.endswith(".md")
        for target in _LINK.findall((ROOT / path).read_text())
        if not (ROOT / path).parent.joinpath(target).exists()
    ]
    assert dead == []


def test_every_page_named_in_a_file_exists(project_files: list[str]) -> None:
    gone = [
        f"{path}: {page}"
        for path in project_files
        if not path.startswith("tests/golden/")  # they name the pages of their release
        for page in _PAGE_PATH.findall((ROOT / path).read_text(errors="replace"))
        if not (ROOT / page).exists()
    ]
    assert gone == []


def test_every_module_named_on_a_page_exists(project_files: list[str]) -> None:
    modules = "".join(f"/{path}\n" for path in project_files if path.endswith(".py"))
    gone = [
        f"{path}: {module}"
        for path in project_files
        if path == "ARCHITECTURE.md" or (path.startswith("docs/") and path.endswith(".md"))
        for module in re.findall(r"`([\w/]+\.py)`", (ROOT / path).read_text())
        if f"/{module}\n" not in modules and f"\n# {module}\n" not in (ROOT / path).read_text()
    ]
    assert gone == []


def _pages(project_files: list[str]) -> dict[Path, str]:
    return {
        ROOT / path: (ROOT / path).read_text() for path in project_files if path.endswith(".md")
    }


def test_every_link_to_a_heading_finds_it(project_files: list[str]) -> None:
    pages = _pages(project_files)
    headings = {
        (page, re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-"))
        for page, text in pages.items()
        for heading in re.findall(r"^#+ (.*)", text, re.MULTILINE)
    }
    dead = [
        f"{page.name}: {target}#{anchor}"
        for page, text in pages.items()
        for target, anchor in re.findall(r"\]\((?!https?:)([^)#\s]*)#([^)\s]+)\)", text)
        if ((page.parent / target).resolve() if target else page, anchor) not in headings
    ]
    assert dead == []


def test_programs_on_pages_import_only_what_is_public(project_files: list[str]) -> None:
    public = set((ROOT / "docs" / "public.txt").read_text().splitlines())
    private = [
        f"{page.name}: {module}.{name}"
        for page, text in _pages(project_files).items()
        for module, names in re.findall(
            r"^ *from (coord[\w.]*) import ([\w, ]+)", text, re.MULTILINE
        )
        for name in (each.split()[0] for each in names.split(",") if each.strip())
        if f"name {module}.{name}" not in public and name != "blocking"
    ]
    assert private == []


def test_the_page_of_jobs_has_every_change_of_state() -> None:
    page = (ROOT / "docs" / "jobs" / "README.md").read_text()
    shown = dict(re.findall(r"^\| (\w+) \|.*\|(.*)\|$", page, re.MULTILINE))
    missing = [
        (state.label, after.label)
        for (state, _), afters in TRANSITIONS.items()
        for after in afters
        if after.label not in shown[state.label]
    ]
    assert missing == []


def test_commands_on_pages_use_only_options_that_exist(project_files: list[str]) -> None:
    unknown = []
    for page, text in _pages(project_files).items():
        for line in _COMMAND_LINE.findall(text.replace("\\\n", " ")):
            words = re.sub(r" --(exec)? .*|'[^']*'", "", line).split()
            paths = (" ".join(words[:length]) for length in (3, 2, 1))
            path = next((each for each in paths if each in COMMANDS), None)
            if path is None:
                continue  # a sentence
            known = {flag for p in COMMANDS[path].params for flag in (*p.opts, *p.secondary_opts)}
            used = {word.partition("=")[0] for word in words if re.match(r"--?[a-zA-Z]", word)}
            unknown += [f"{page.name}: {path} {flag}" for flag in used - known - {"--help"}]
    assert unknown == []
