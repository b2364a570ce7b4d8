"""Finds settings that running programs reject, or ignore because of a misspelling."""

import heapq
import shlex
from collections.abc import Iterator, Mapping
from itertools import chain, groupby

from coord.client.ops import prefix_end
from coord.doctor.finding import Finding, Remedy, Subject, fix, see, warning
from coord.recipes.parts.declarations import RecipeKind
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages, read_keys
from coord.recipes.parts.setting_checks import SettingChecks
from coord.recipes.parts.setting_rejections import list_rejections
from coord.workers.doctor.declared_recipes import DeclaredRecipes, key_text
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.overview.values import Overview

KEYS_READ = 10_000  # under one prefix
UNKNOWN_NAMES_COMPARED = 50  # the most recently written ones


async def find_setting_findings(job_space: JobSpace, overview: Overview) -> tuple[Finding, ...]:
    """Return a warning for each rejected setting; none if the user may not read the reports."""
    with if_permitted():
        by_key = groupby(await list_rejections(job_space.client), lambda report: report.key)
        return tuple(
            _describe_rejection(
                key.decode(errors="backslashreplace"), [report.revision for report in reports]
            )
            for key, reports in by_key
        )
    return ()


def _describe_rejection(key: str, revisions: list[int]) -> Finding:
    """Describe a setting. `revisions` has that of the rejected value for each program."""
    programs_text = "1 program" if len(revisions) == 1 else f"{len(revisions)} programs"
    text = f"its value is rejected by {programs_text}, so an earlier value or the default is in use"
    if setting := _name_in_commands(key):
        # Without the condition, a second reader of an alert would undo the first reader's fix.
        condition = f" --if-revision {revision}" if (revision := max(revisions)) else ""
        remedy = see(f"config history {setting}") + fix(f"config undo {setting}{condition}")
        remedy += (
            f"if the previous value is invalid or unknown: coord config set {setting} VALUE",
        )
    else:
        remedy = see(f"get {shlex.quote(key)}")
    return warning(Subject("setting", key), text, remedy=remedy).named("rejected")


async def find_misspelt_settings(client: KeyStore, recipes: DeclaredRecipes) -> list[Finding]:
    """Return a warning for each name or field that running programs ignore, probably by mistake."""
    configs = recipes.by_prefix(RecipeKind.CONFIG)

    async def check(prefix: bytes) -> list[Finding]:
        related = (
            declarations
            for other, declarations in configs.items()
            if other.startswith(prefix) or prefix.startswith(other)
        )
        checks = SettingChecks(prefix, chain(*related))
        page = await anext(
            Pages(client, prefix or b"\0", prefix_end(prefix), limit=KEYS_READ, keys_only=True)
        )
        names = {kv.key: key_text(kv.key.removeprefix(prefix)) for kv in page.kvs}
        revisions = {names[kv.key]: kv.mod_revision for kv in page.kvs}
        findings = list(_check_names(key_text(prefix), checks, revisions))
        for kv in await read_keys(client, [key for key in names if checks.is_in_use(names[key])]):
            if (
                kv
                and b"{" in kv.value
                and (field := checks.find_unknown_field(names[kv.key], kv.value))
            ):
                findings.append(_describe_unknown_field(key_text(kv.key), field))
        return findings

    in_use = [
        prefix for prefix, declared in configs.items() if any(each.running for each in declared)
    ]
    # Nested prefixes find the same key.
    return list(
        {finding.subject: finding for finding in chain(*await with_each(in_use, check))}.values()
    )


def _check_names(
    prefix: str, checks: SettingChecks, revisions: Mapping[str, int]
) -> Iterator[Finding]:
    unknown = [name for name in revisions if not checks.is_known(name)]
    for name in heapq.nlargest(UNKNOWN_NAMES_COMPARED, unknown, key=revisions.__getitem__):
        similar = checks.find_similar(name)
        # If the right name was written later, the mistake has been noticed.
        if checks.is_in_use(similar) and revisions.get(similar, 0) < revisions[name]:
            text = f"is not declared by any program; it may be a misspelling of {similar}"
            remedy: Remedy = (f"to delete it: coord del {shlex.quote(prefix + name)}",)
            if setting := _name_in_commands(prefix + similar):
                remedy = fix(f"config set {setting} VALUE") + remedy
            yield warning(Subject("setting", prefix + name), text, remedy=remedy).named("misspelt")


def _describe_unknown_field(key: str, message: str) -> Finding:
    text = "its value has a field that no program declares, so that field is ignored"
    setting = _name_in_commands(key)
    remedy = see(f"config get {setting}") if setting else see(f"get {shlex.quote(key)}")
    return warning(Subject("setting", key), text, message, remedy=remedy).named("misspelt")


def _name_in_commands(key: str) -> str:
    """Return the arguments that name a setting in `coord config`; "" if it has another prefix."""
    match key.split("/", 2):
        case ["config", app, name] if app and name:
            return shlex.join((app, name))
    return ""
