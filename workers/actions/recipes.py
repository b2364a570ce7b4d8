"""The changes that a person makes to settings, services and item queues.

The commands and the console both call these, so that they check and record the same. A record in
the activity log has only keys, IDs and revisions. It has no value, message or reason, because the
readers of the log may have no permission for the recipe.
"""

import re

import msgspec

from coord.client import ops
from coord.errors import CoordError, Refused
from coord.recipes.gates.queue_gate import SIGNAL
from coord.recipes.id_queue import IdQueue
from coord.recipes.parts.declarations import read_declarations
from coord.recipes.parts.interfaces import KeyStore, SessionStore
from coord.recipes.parts.setting_checks import SettingChecks
from coord.recipes.parts.setting_history import SettingHistory
from coord.recipes.parts.setting_rejections import wait_for_rejection
from coord.recipes.queue import Queue
from coord.recipes.queue_status import (
    GateRecord,
    SignalGateRecord,
    gate_names,
    read_gates,
    read_signal_gates,
    signal_gate_keys,
)
from coord.recipes.registry import Registry
from coord.recipes.services.records import Drain
from coord.workers.jobs.activity import Activity, ActivityLog
from coord.workers.jobs.role_fallback import if_permitted

SETTINGS_PREFIX = "config/"
REJECTION_WAIT_S = 1.0  # for programs to run validators that their declarations cannot express
_EDIT_DETAIL = re.compile(r"revision (\d{1,18})")
_INSTANCE_KEY = re.compile(r"(?P<prefix>.*/|)(?P<service>[^/]+)/(?P<address>([^/]+://)?[^/]+)")


class InvalidSetting(Refused):
    """All programs that declare a setting would reject the value. Nothing was written."""


class SavedSetting(msgspec.Struct, frozen=True):
    """A written value. With `is_rejected`, a running program keeps its previous value."""

    revision: int
    warning: str
    is_rejected: bool


class RecipeActions:
    """Changes recipes with the permissions of `client`, and records each change in `activity`."""

    def __init__(self, client: SessionStore, activity: ActivityLog) -> None:
        self._client = client
        self._activity = activity

    async def set_setting(
        self, prefix: bytes, name: str, value: bytes, *, force: bool, if_revision: int | None
    ) -> SavedSetting:
        """Check and write a value, and wait briefly for programs that have their own validators.

        Raises:
            InvalidSetting: the value does not fit the declared type, and `force` is not set.
            Refused: the setting no longer has `if_revision`. Nothing was written.
        """
        verdict = (await SettingChecks.read(self._client, prefix)).check(name, value)
        if verdict.refusal and not force:
            raise InvalidSetting(verdict.refusal)
        key = ops.key_bytes(prefix + ops.text_bytes(name))
        revision = await SettingHistory(self._client, key).write(value, if_revision=if_revision)
        await self._record("set", "setting", key, f"revision {revision}")
        warning = verdict.refusal or verdict.warning
        is_rejected = False
        if verdict.may_be_rejected and not force:
            try:
                with if_permitted():
                    is_rejected = await wait_for_rejection(
                        self._client, key, revision, REJECTION_WAIT_S
                    )
            except CoordError as error:  # the value is written, so this is no failure of the edit
                warning = f"it is unknown whether programs accept the value: {error}"
        return SavedSetting(revision, warning, is_rejected)

    async def undo_setting(
        self, key: bytes, number: int | None, *, if_revision: int | None = None
    ) -> None:
        """Restore the value from before an edit; see `SettingHistory.undo`."""
        revision = await SettingHistory(self._client, key).undo(number, if_revision=if_revision)
        await self._record("undo", "setting", key, f"revision {revision}")

    async def drain(
        self,
        prefix: bytes,
        service: str,
        address: str,
        *,
        duration_s: float | None,
        permanent: bool,
        reason: str,
        force: bool,
    ) -> Drain:
        """Stop new calls to an instance; see `Registry.drain`."""
        drain = await Registry(self._client, prefix).drain(
            service, address, duration=duration_s, permanent=permanent, reason=reason, force=force
        )
        await self._record("drain", "instance", prefix + f"{service}/{address}".encode())
        return drain

    async def undrain(self, prefix: bytes, service: str, address: str) -> bool:
        """End a drain, and return whether there was one."""
        if was_drained := await Registry(self._client, prefix).undrain(service, address):
            await self._record("undrain", "instance", prefix + f"{service}/{address}".encode())
        return was_drained

    async def send_signal(self, prefix: bytes, message: bytes, key: str | None = None) -> None:
        """Send a signal to a gate of a queue; by default, that of `coord items gate --signal`.

        Raises:
            Refused: no gate of the queue has a signal with this `key`. Nothing was written.
        """
        if key is not None:
            await find_gate_with_signal(self._client, prefix, key)
        await self._client.put(prefix + SIGNAL if key is None else key, message)
        await self._record("send signal", "item queue", prefix)

    async def revive_item(self, prefix: bytes, item: str) -> bool:
        """Return a dead item to its queue. Return False if there is no such item."""
        if was_dead := await Queue(self._client, prefix).revive(item):
            await self._record("retry item", "item queue", prefix, f"item {item!r:.100}")
        return was_dead

    async def discard_item(self, prefix: bytes, item: str) -> bool:
        """Delete a dead item. Return False if there is no such item."""
        has_names = (await self._client.get(prefix + b"name/", prefix=True, limit=1)).kvs
        queue = (IdQueue if has_names else Queue)(self._client, prefix)
        if was_dead := await queue.discard(item):
            await self._record("discard item", "item queue", prefix, f"item {item!r:.100}")
        return was_dead

    async def _record(self, action: str, kind: str, key: bytes, detail: str = "") -> None:
        await self._activity.record(action, kind, key.decode(errors="backslashreplace"), detail)


async def find_gate_with_signal(
    client: KeyStore, prefix: bytes, key: str
) -> GateRecord | SignalGateRecord:
    """Return the gate of a queue that waits for a signal, so that no other key is written.

    Raises:
        Refused: the queue has no such gate, or the user may not read it.
    """
    details = []
    with if_permitted():  # members of 0.13.0 know no permissions for declarations
        details = [declared.details for declared in await read_declarations(client, prefix)]
    if key in signal_gate_keys(details):
        return (await read_signal_gates(client, [key]))[0]
    names = gate_names(prefix, details)
    for name in names:
        with if_permitted():
            (gate,) = await read_gates(client, [name])
            if key in gate.signals:
                return gate
    await read_gates(client, names)  # raises if the gate may be one that the user cannot read
    queue = prefix.decode(errors="backslashreplace")
    raise Refused(f"no gate of the queue {queue} waits for the signal {key!r:.200}")


def edit_revision_of(record: Activity) -> int:
    """Return the revision from the record of a setting's edit; 0 for other records."""
    match = _EDIT_DETAIL.fullmatch(record.detail)
    return int(match[1]) if match else 0


def instance_of(record: Activity) -> dict[str, str]:
    """Return the prefix, service and address from the record of a drain."""
    match = _INSTANCE_KEY.fullmatch(record.names[0])
    return match.groupdict() if match else {}
