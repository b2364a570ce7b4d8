"""The blocking face of schedules, on a real client and node."""

from pathlib import Path

import pytest

import coord
from coord.testing.local_cluster import started_cluster
from coord.workers.blocking import ScheduleStore
from coord.workers.errors import UnknownSchedule
from coord.workers.jobs.job import Job
from coord.workers.schedules.schedule import Every, Schedule

pytestmark = pytest.mark.integration


def test_the_blocking_api_edits_reads_and_undoes_schedules(tmp_path: Path) -> None:
    with started_cluster(tmp_path, nodes=1) as cluster, coord.connect(cluster.endpoints) as client:
        schedules = ScheduleStore(client)
        schedules.set(Schedule("s", Job("f"), Every(interval_ms=60_000)), by="ann")
        assert [each.schedule.name for each in schedules.list()] == ["s"]
        assert len(schedules.next("s", 3)) == 3
        schedules.edit("s", every_ms=1_000)
        schedules.undo_action(schedules.act_on_many("pause", ["s"]).id)
        schedules.undo("s", to=1)
        assert not schedules.find("s").schedule.paused
        assert [each.what for each in schedules.actions()] == ["undo", "pause"]
        with pytest.raises(UnknownSchedule):
            schedules.run("t")
        name, schedule = next(schedules.changes())
        assert schedule is not None
        assert (name, schedule.rule) == ("s", Every(interval_ms=60_000))
