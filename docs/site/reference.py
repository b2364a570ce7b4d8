"""The API reference: an entry from the docstrings for each name in docs/public.txt."""

import copy
import re
from collections.abc import Iterator
from pathlib import Path

import griffe
from mkdocs.config.defaults import MkDocsConfig

from coord.aliases import alias_of

PUBLIC = Path(__file__).resolve().parents[1] / "public.txt"
# Programs get these from public calls and never import them, but need their methods.
RETURNED = {
    "coord.workers.worker_registry.WorkerEntry": "coord.workers",
    "coord.workers.flows.flow.Steps": "coord.workers",
    "coord.client.auth.Auth": "coord.aio",
}
# coord.workers is too large for one page, so the part that defines a name chooses its page.
TOPICS = {
    "applications": ("app", "functions"),
    "durable functions": ("flows",),
    "stored jobs": ("jobs",),
    "schedules": ("schedules",),
    "pipelines": ("pipelines",),
    "gates and limits": ("gates", "limits"),
    "workers": ("worker", "steward"),
    "test kit": ("testing",),
}
# These stay public.
INTERNAL_NAMES = {"coord.workers": "Places Planned Steward Tenure"}
INTERNAL_MEMBERS = {
    "Call": "new_job",
    "FlowBase": "loop removed",
    "Gate": "awaited",
    "Job": "overdue_unix_ms with_attempt with_run",
    "Pipeline": (
        "awaiting earlier_than has_run_times later_than needs_repairs store_leaves suppliers"
        " waits_for_runs_of"
    ),
    "Run": "has_only_failed with_stage",
    "Schedule": "kinds_of_jobs says_the_same starts_the_same",
    "Stage": "added_args input_stages last_round",
}
_INTERNALS = "Internals"
_STORE_PARTS = ("reads", "edits", "runs", "backfills", "bulk", "occurrences")
_BLOCKING = "These are summaries. The asyncio classes in `{}` describe arguments and errors.\n"


class AsAtRunTime(griffe.Extension):
    """Shows classes as `help` does, where reading their source gives something else."""

    def on_class(self, *, cls: griffe.Class, **_: object) -> None:
        """Describe blocking methods by the coroutines that they wrap."""
        for name, member in list(cls.members.items()):
            value = member.value if isinstance(member, griffe.Attribute) else None
            if isinstance(value, griffe.ExprCall) and str(value).startswith("_portal_"):
                wrapped = cls.modules_collection[value.arguments[0].canonical_path]
                method = copy.copy(wrapped.final_target if wrapped.is_alias else wrapped)
                method.labels, method.lineno = set(), member.lineno
                cls.set_member(name, method)
        if cls.module.path.startswith("coord.workers.schedules.store_methods."):
            # Members are sorted by their lines, which would shuffle the parts of the store.
            for member in cls.members.values():
                member.lineno += 10_000 * _STORE_PARTS.index(cls.module.name)


class OnlyRecommended(griffe.Extension):
    """Omits methods that only coord calls, and spellings such as `ttl_ms` alongside `ttl`."""

    def on_class(self, *, cls: griffe.Class, **_: object) -> None:
        """Remove such methods and attributes."""
        older = [name for name in cls.members if alias_of(name) in cls.members]
        for name in (*older, *INTERNAL_MEMBERS.get(cls.name, "").split()):
            cls.members.pop(name, None)

    def on_function(self, *, func: griffe.Function, **_: object) -> None:
        """Remove such parameters, unless that would change the position of another one."""
        names = {parameter.name for parameter in func.parameters}
        for parameter in reversed(list(func.parameters)):
            if alias_of(parameter.name) in names:
                del func.parameters[parameter.name]
            elif parameter.kind is griffe.ParameterKind.positional_or_keyword:
                break


class FollowReferences(griffe.Extension):
    """Replaces the summary "See Class.method." by the docstring of that method."""

    def on_function(self, *, func: griffe.Function, **_: object) -> None:
        """Follow a reference to a method of a class in the same module."""
        summary, _newline, rest = (func.docstring.value if func.docstring else "").partition("\n")
        found = re.fullmatch(r"See `?(\w+)\.(\w+)`?\.", summary)
        if found and isinstance(owner := func.module.members.get(found[1]), griffe.Class):
            target = owner.members.get(found[2])
            if isinstance(target, griffe.Function) and target.docstring:
                func.docstring.value = f"{target.docstring.value}\n{rest}"


def reference_pages(config: MkDocsConfig) -> Iterator[tuple[str, str, str]]:
    """Yield the title, the file name and the Markdown of each page."""
    handler = config.plugins["mkdocstrings"].get_handler("python")
    options = handler.get_options({})
    names = re.findall(r"^name ((\S+)\.\w+)$", PUBLIC.read_text(), re.MULTILINE)
    modules = {module for _, module in names}
    pages: dict[str, list[str]] = {}
    for name, module in [*names, *RETURNED.items()]:
        short_name = name.rpartition(".")[2]
        if name in modules:
            continue
        found = handler.collect(name, options)
        title = name if found.is_module else _title(module, found.canonical_path)
        if short_name in INTERNAL_NAMES.get(module, "").split():
            title = _INTERNALS
        package, _, last = module.rpartition(".")
        intro = [_BLOCKING.format(package)] if last == "blocking" else []
        pages.setdefault(title, intro).append(f"::: {name}\n")
    for title, entries in sorted(pages.items(), key=lambda page: (page[0] == _INTERNALS, page[0])):
        yield title, re.sub(r"\W+", "-", title) + ".md", "\n".join([f"# {title}\n", *entries])


def _title(module: str, defined_as: str) -> str:
    if module != "coord.workers":
        return module
    part = defined_as.split(".")[2]
    topic = next((topic for topic, parts in TOPICS.items() if part in parts), "other names")
    return f"{module}: {topic}"
