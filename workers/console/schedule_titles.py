"""Reads what people call schedules, for pages whose records have only their names."""

from collections.abc import Collection

from attrs import Factory, frozen

from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import is_name
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.schedules.edits.history import last_schedule
from coord.workers.schedules.sheets.schedule_labels import schedule_label
from coord.workers.schedules.store import ScheduleStore

_SINGLE_READS_MAX = 200  # for more names, it is faster to list all schedules


@frozen
class ScheduleTitles:
    """A cache for one request. A removed schedule has its last title."""

    _store: ScheduleStore
    _labels: dict[str, str] = Factory(dict)

    async def read(self, names: Collection[str]) -> dict[str, str]:
        """Return the titles by name, without schedules that have none or may not be read."""
        if len({*names} - self._labels.keys()) > _SINGLE_READS_MAX:
            with if_permitted():
                for listed in await self._store.list():
                    self._labels[listed.schedule.name] = schedule_label(listed.schedule)
        await with_each([*({*names} - self._labels.keys())], self._read_one)
        return {name: self._labels[name] for name in names if self._labels[name] != name}

    async def _read_one(self, name: str) -> None:
        self._labels[name] = name
        if not is_name(name):
            return
        with if_permitted():
            listed = await self._store.get(name)
            schedule = listed.schedule if listed else last_schedule(await self._store.history(name))
            if schedule:
                self._labels[name] = schedule_label(schedule)
