"""The chores of the steward and of the waker."""

from collections.abc import Sequence

from coord.recipes.parts.timer import Timer
from coord.workers.events.chore import EventChore
from coord.workers.flows.dead_children import retry_children
from coord.workers.flows.retention import RetentionChore
from coord.workers.flows.waker import WakeChore
from coord.workers.gates.chore import GateChore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.quotas.chore import QuotaChore
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.spawns import add_to_later_stages
from coord.workers.recovery.families import ResumeChore
from coord.workers.schedules.bulk_actions.abandoned_actions import AbandonedActionChore
from coord.workers.schedules.scheduler.chore import ScheduleChore
from coord.workers.schedules.scheduler.deadlines import DeadlineChore
from coord.workers.schedules.scheduler.requested_runs import RunRequestChore
from coord.workers.steward.chore import Chore
from coord.workers.steward.due import DueChore
from coord.workers.steward.failing_jobs import FailingJobsChore
from coord.workers.steward.families import FamilyChore
from coord.workers.steward.family_stops import FamilyStopChore
from coord.workers.steward.fan_outs import FanOutChore
from coord.workers.steward.log_retention import LogRetentionChore
from coord.workers.steward.receipts import ReceiptChore
from coord.workers.steward.sending_runs import SendingRunChore
from coord.workers.steward.spawns import SpawnChore


def all_chores(timer: Timer) -> Sequence[Chore]:
    """Return all chores of the steward."""
    return (
        DueChore(timer),
        FailingJobsChore(timer),
        SpawnChore(timer),
        FanOutChore(timer, add_to_later_stages),
        FamilyChore(timer),
        FamilyStopChore(),
        SendingRunChore(),
        ResumeChore(),
        EventChore(timer),
        AdmissionChore(timer),
        GateChore(timer),
        PipelineChore(timer, retry_children),
        ScheduleChore(timer),
        DeadlineChore(timer),
        RunRequestChore(),
        AbandonedActionChore(),
        QuotaChore(timer),
        ReceiptChore(timer),
        LogRetentionChore(timer),
    )


def waker_chores() -> Sequence[Chore]:
    """Return all chores of the waker."""
    return WakeChore(), RetentionChore()
