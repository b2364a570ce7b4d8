"""The chores of the steward.

A plain job may fail and be retried, so the chores for that always run. Each other chore of the
steward names the prefixes under which its work appears; see `steward.on_demand` for the rule.
"""

from collections.abc import Sequence

from coord.recipes.parts.timer import Timer, WallTimer
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.fields.names import PIPELINE_GROUPS
from coord.workers.jobs.keys import Places, unique_of
from coord.workers.jobs.lifecycle.standbys import standbys_prefix
from coord.workers.jobs.log_pages import LogKeys
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.steward.chore import Chore
from coord.workers.steward.due import DueChore
from coord.workers.steward.failing_jobs import FailingJobsChore
from coord.workers.steward.on_demand import OnDemandChore
lazy from coord.workers.events.chore import EventChore
lazy from coord.workers.flows.dead_children import retry_children
lazy from coord.workers.flows.stopped_children import StoppedChildrenChore
lazy from coord.workers.gates.chore import GateChore
lazy from coord.workers.limits.chore import AdmissionChore
lazy from coord.workers.limits.quotas.chore import QuotaChore
lazy from coord.workers.pipelines.chore import PipelineChore
lazy from coord.workers.pipelines.spawns import add_to_later_stages
lazy from coord.workers.recovery.families import ResumeChore
lazy from coord.workers.schedules.bulk_actions.abandoned_actions import AbandonedActionChore
lazy from coord.workers.schedules.scheduler.chore import ScheduleChore
lazy from coord.workers.schedules.scheduler.deadlines import DeadlineChore
lazy from coord.workers.schedules.scheduler.requested_runs import RunRequestChore
lazy from coord.workers.steward.families import FamilyChore
lazy from coord.workers.steward.family_stops import FamilyStopChore
lazy from coord.workers.steward.fan_outs import FanOutChore
lazy from coord.workers.steward.last_attempts import LastAttemptChore
lazy from coord.workers.steward.log_retention import LogRetentionChore
lazy from coord.workers.steward.receipts import ReceiptChore
lazy from coord.workers.steward.sending_runs import SendingRunChore
lazy from coord.workers.steward.spawns import SpawnChore
lazy from coord.workers.steward.standbys import StandbyChore


def permanent_chores(timer: Timer) -> Sequence[Chore]:
    """Return the chores that every steward runs."""
    return DueChore(timer), FailingJobsChore()


def on_demand_chores(places: Places, timer: Timer) -> Sequence[OnDemandChore]:
    """Return the chores that the steward starts when the store has work for them."""
    families = FamilyKeys(places).folder
    schedules = SchedulePlaces(places)
    logs = LogKeys(places)
    # Each lambda keeps its class from being imported here.
    return (
        OnDemandChore("spawns", lambda: SpawnChore(timer), places.spawns),
        OnDemandChore("standbys", lambda: StandbyChore(), standbys_prefix(places)),
        OnDemandChore(
            "fan-outs", lambda: FanOutChore(timer, add_to_later_stages), families("fan-out")
        ),
        OnDemandChore("families", lambda: FamilyChore(timer), places.spawned),
        OnDemandChore(
            "stopped families", lambda: FamilyStopChore(), families("sweep"), places.cancels
        ),
        OnDemandChore("stopped children", lambda: StoppedChildrenChore(), places.cancels),
        OnDemandChore("last attempts", lambda: LastAttemptChore(), places.cancels),
        OnDemandChore("sending runs", lambda: SendingRunChore(), families("review")),
        OnDemandChore("resumed families", lambda: ResumeChore(), families("resume")),
        OnDemandChore("events", lambda: EventChore(timer), places.events),
        OnDemandChore(
            "admission",
            lambda: AdmissionChore(timer),
            places.limits,
            places.permits,
            places.admission,
        ),
        OnDemandChore(
            "gates",
            lambda: GateChore(timer),
            places.gates,
            places.count_total(),
            places.count_done(),
        ),
        OnDemandChore(
            "pipelines",
            lambda: PipelineChore(timer, retry_children),
            places.pipelines,
            places.groups + PIPELINE_GROUPS.encode(),
            places.partitions,
        ),
        OnDemandChore(
            "schedules",
            lambda: ScheduleChore(timer),
            places.schedules,
            places.uniques + unique_of("").encode(),
        ),
        OnDemandChore("deadlines", lambda: DeadlineChore(timer), schedules.deadlines),
        OnDemandChore("requested runs", lambda: RunRequestChore(), schedules.receipts),
        OnDemandChore("abandoned actions", lambda: AbandonedActionChore(), schedules.open_actions),
        OnDemandChore("quotas", lambda: QuotaChore(timer), places.quotas),
        OnDemandChore("receipts", lambda: ReceiptChore(timer), places.outbox),
        OnDemandChore("logs", lambda: LogRetentionChore(timer), logs.index, logs.paused),
    )


def import_chores() -> None:
    """Import the code of all chores now. This blocks, so the caller must not hold a lease."""
    for chore in on_demand_chores(Places(), WallTimer()):
        chore.import_code()
