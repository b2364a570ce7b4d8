"""Code for the data of earlier releases is in `workers/older`, or in a module named `older_*`."""

import re
from typing import Any

from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL, RELEASES

RELEASE = re.compile(r"(?<![\w.])0\.(\d+)\.\d(?!\.?\d)")
REMAINING = {
    "Incidents that an earlier release has opened at a receiver must still be closed.": """
        alerts/blind_spots alerts/changes alerts/dead_flows alerts/record_store
        alerts/receivers/pagers alerts/series alerts/tracking
    """,
    "An old journal must replay as it ran, which changes single steps of the replay.": """
        flows/replay/divergence flows/replay/effects flows/replay/matching flows/replay/run
        flows/values
    """,
    "Old unique keys are hashes, so only the sender of a call can compute them again.": """
        functions/arguments functions/call outbox/restrictions values/plain
    """,
    "An earlier release did not store a fact, and the record alone cannot supply it.": """
        doctor/flow_findings doctor/missed_runs flows/suspensions functions/catalog gates/windows
        jobs/families/counts jobs/queries/descendants jobs/queries/error_groups limits/pauses
        pipelines/adaptation pipelines/journals pipelines/replacement pipelines/run_steps
        reconcile/reconciler roles/renewal schedules/bulk_actions/action_plans schedules/pauses/gaps
        schedules/scheduler/misses schedules/scheduler/replaced_runs timetable/ledger
        worker/claiming/losses worker/claiming/scheduled_keys
    """,
    "It declares a stored field or key, or documents a value, that comes from such a release.": """
        builds/reports flows/records flows/replay/loops jobs/fields/owners jobs/fields/type_notes
        jobs/fleet/functions jobs/fleet/holds jobs/job jobs/lifecycle/durable
        jobs/queries/partition_versions pipelines/run pipelines/store schedules/keys
        schedules/schedule schedules/scheduler/intervals timetable/intervals
    """,
}
"""The other modules of `workers/` that name an old release, by reason.

Add one only when a release stops running alongside this one, if it still reads that data.
"""


def names_old_release(text: str) -> bool:
    """Tell whether a text names a release that can no longer run alongside this one."""
    oldest_peer = int(RELEASES[OLDEST_LEVEL].split(".")[1])
    return any(0 < int(minor) < oldest_peer for minor in RELEASE.findall(text))


def test_only_the_listed_modules_name_an_old_release(sources: list[Any]) -> None:
    found = {
        source.path.removeprefix("workers/").removesuffix(".py")
        for source in sources
        if source.path.startswith("workers/")
        and not re.search(r"/older[/_]", source.path)
        and names_old_release(source.text)
    }
    assert found == {*modules.split() for modules in REMAINING.values()}


def test_a_release_is_told_from_an_address_and_from_the_previous_release() -> None:
    assert names_old_release("as in 0.4.0.")
    assert not names_old_release(f"10.0.4.0, 0.4.0.1, and {RELEASES[OLDEST_LEVEL]}")
