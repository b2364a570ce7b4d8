"""Finds settings whose stored value is rejected by running programs."""

import shlex

from coord.doctor.finding import Finding, Subject, fix, see, warning
from coord.recipes.parts.setting_rejections import read_rejections
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.overview.values import Overview


async def find_setting_findings(job_space: JobSpace, overview: Overview) -> tuple[Finding, ...]:
    """Return a warning for each rejected setting; none if the user may not read the reports."""
    with if_permitted():
        rejections = await read_rejections(job_space.client)
        return tuple(_describe_rejection(key, programs) for key, programs in rejections.items())
    return ()


def _describe_rejection(key: str, program_count: int) -> Finding:
    programs_text = "1 program" if program_count == 1 else f"{program_count} programs"
    text = f"its value is rejected by {programs_text}, so an earlier value or the default is in use"
    match key.split("/", 2):
        case ["config", app, name] if app and name:
            setting = shlex.join((app, name))
            remedy = see(f"config history {setting}") + fix(f"config undo {setting}")
            remedy += (
                f"if the previous value is invalid or unknown: coord config set {setting} VALUE",
            )
        case _:
            remedy = see(f"get {shlex.quote(key)}")
    return warning(Subject("setting", key), text, remedy=remedy).named("rejected")
