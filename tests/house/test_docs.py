"""Every command teaches: its help has an example. The pages agree with the code."""

import re
from pathlib import Path

import click
import pytest

from coord import recipes
from coord.version import VERSION
from coord.workers.jobs.states import TRANSITIONS
from docs.site.commands import commands, commands_on, help_sections

ROOT = Path(__file__).resolve().parents[2]
PAGES = ROOT / "docs" / "commands"
# What the recipes are made with.
NOT_RECIPES = {
    "__init__", "decoding", "division", "errors", "expiry", "gate_cycles", "gate_leaves",
    "gate_records", "hold", "line", "partition_view", "port", "timer", "waiting", "block_lock",
    "view", "object_store", "blocking_proxy", "queue_status",
}  # fmt: skip
_COMMAND_LINE = re.compile(r"(?:^ *|`|\$[ (])coord ([^\n`|&#$)]+)", re.MULTILINE)
_LINK = re.compile(r"\]\((?!https?://|#|mailto:)([^)#\s]+)")
_PAGE_PATH = re.compile(r"(?<![\w/])docs/[\w/-]+\.(?:md|txt)\b")


COMMANDS = dict(commands())


@pytest.mark.parametrize("path", COMMANDS)
def test_every_command_has_help_with_an_example(path: str) -> None:
    words = COMMANDS[path].help or ""
    assert len(words.strip()) > 20
    _, _, example = words.partition("Example")
    assert f"coord {path.split()[0]}" in example


def test_every_command_has_a_page_that_is_listed() -> None:
    rows = re.findall(r"(?m)^\| \[.*\]\(([\w-]+)\.md\) (.*)", (PAGES / "README.md").read_text())
    listed = [(name, page) for page, names in rows for name in re.findall(r"`(.*?)`", names)]
    found = [
        (name, page.stem) for page in PAGES.glob("*.md") for name in commands_on(page.read_text())
    ]
    assert sorted(found) == sorted(listed)
    assert {name for name, _ in listed} == {path.split()[0] for path in COMMANDS}


def test_the_site_adds_the_help_of_subcommands_to_a_page() -> None:
    assert "Usage: coord gate signal [OPTIONS] NAME SIGNAL" in help_sections("gate")
    assert "coord gateway" not in help_sections("gate")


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


def test_only_the_upgrade_page_names_other_versions(project_files: list[str]) -> None:
    major, minor, _ = VERSION.split(".")
    earlier = "|".join(map(str, range(1, int(minor))))
    # A figure says what it was measured with. Every release of coord ends in .0, unlike libraries.
    version = re.compile(rf"(?<!Measured with coord )(?<![\w.]){major}\.(?:{earlier})\.0\b(?!\.\d)")
    assert version.search("since 0.1.0.")
    named = [
        f"{path}: {found}"
        for path in project_files
        if re.fullmatch(r"(README|ARCHITECTURE|SECURITY|(docs|examples)/.*)\.md", path)
        and path != "docs/operations/upgrading.md"
        for found in version.findall((ROOT / path).read_text())
    ]
    assert named == []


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
