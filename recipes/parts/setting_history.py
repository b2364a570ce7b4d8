"""The last edits of each setting, stored in the transaction that changes it.

The store's own history is soon compacted, and has no authors. Edits are stored under
`config-history/KEY`, outside the settings' prefix, so that watchers do not take them for settings.
"""

import logging
import shlex
import time

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.author import find_author
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import ask

PREFIX = b"config-history/"
EDITS_KEPT = 20
VALUE_BYTES_MAX = 64 * 1024

log = logging.getLogger("coord")


class Edit(msgspec.Struct, frozen=True, omit_defaults=True):
    """One change of a setting.

    Attributes:
        number: counts the edits of the setting from 1.
        value: the new value; None if the setting was deleted, or if the value `is_too_large`.
        version: the version of the key, which shows whether changes before it went unrecorded.
        revision: the revision that wrote the value.
        by, unix_ms: the author and the time; empty for a direct write, such as `coord put`.
        is_too_large: whether the value was omitted because of its size.
    """

    number: int
    value: bytes | None = None
    version: int = 0
    revision: int = 0
    by: str = ""
    unix_ms: int = 0
    is_too_large: bool = False


class SettingHistory:
    """Reads and changes one setting together with its history."""

    def __init__(self, client: KeyStore, key: bytes) -> None:
        self._client = client
        self._key = key
        self._name = key.decode(errors="backslashreplace")
        self._prefix = PREFIX + key + b"\0"

    async def read(self) -> list[Edit]:
        """Return the edits, oldest first. The last one is the current state."""
        edits, _ = await self._read()
        return edits

    async def read_from_any_member(self) -> list[Edit]:
        """Return the recorded edits, oldest first. This needs no quorum, and may be stale."""
        history = await ask(self._client, ops.get(self._prefix, prefix=True), serializable=True)
        return [edit for kv in history.kvs if (edit := _decode(kv))]

    async def write(self, value: bytes, *, if_revision: int | None = None) -> int:
        """Change the setting, and return the revision.

        If the user may not access the history, only the setting is written.

        Args:
            value: the new value.
            if_revision: the revision of the value that the caller has seen; 0 if there was none.

        Raises:
            Refused: the setting has another revision. Nothing was written.
        """
        try:
            while True:
                edits, revision = await self._read()
                if if_revision not in (None, revision):
                    raise self._conflict()
                if written := await self._append(edits, revision, value):
                    return written
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
        unchanged = [] if if_revision is None else [ops.modified(self._key, "==", if_revision)]
        reply = await self._client.txn(unchanged, [ops.put(self._key, value)])
        if not reply.succeeded:
            raise self._conflict()
        text = "the edit of %s is not in its history; that needs readwrite on the prefix %s"
        log.warning(text, self._name, PREFIX.decode() + self._name)
        return reply.revision

    async def undo(self, number: int | None = None, *, if_revision: int | None = None) -> int:
        """Restore the state from before an edit, as a new edit, and return the revision.

        Args:
            number: the edit; by default, the last one.
            if_revision: the `revision` of the last edit that the caller has seen.

        Raises:
            Refused: that state is not kept, or the setting has changed. Nothing was written.
        """
        edits, revision = await self._read()
        if not edits:
            raise Refused(f"the setting {self._name} does not exist")
        number = edits[-1].number if number is None else number
        previous = state_before(edits, number)
        if previous is None:
            raise Refused(f"the history of {self._name} has no value from before edit {number}")
        is_unchanged = if_revision in (None, edits[-1].revision)
        if is_unchanged and (written := await self._append(edits, revision, previous.value)):
            return written
        raise self._conflict()

    def _conflict(self) -> Refused:
        return Refused(f"{self._name} has changed in the meantime; check its history and try again")

    async def _read(self) -> tuple[list[Edit], int]:
        """Return the edits, and the revision of the setting's key or 0 if it is missing."""
        reads = [ops.get(self._key), ops.get(self._prefix, prefix=True)]
        try:
            setting, history = (await self._client.txn(success=reads)).replies
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
            prefix = shlex.quote(PREFIX.decode() + self._name)
            raise Refused(
                f"this user may not read {self._name} or its history. To grant access to the "
                f"history, run as root: coord role grant ROLE readwrite --prefix {prefix}",
                error.code,
            ) from error
        assert isinstance(history, RangeReply)
        edits = [edit for kv in history.kvs if (edit := _decode(kv))]
        last = edits[-1] if edits else Edit(0)
        current = only(setting)
        if current is not None and current.mod_revision != last.revision:
            direct = _create_edit(last.number + 1, current.value, current.version)
            edits.append(replace(direct, revision=current.mod_revision))
        elif current is None and last.version:
            edits.append(Edit(last.number + 1))
        return edits, current.mod_revision if current else 0

    async def _append(self, edits: list[Edit], revision: int, value: bytes | None) -> int:
        """Write a value unless the key has changed since `revision`; return 0 if it has."""
        last = edits[-1] if edits else Edit(0)
        edit = _create_edit(last.number + 1, value, 0 if value is None else last.version + 1)
        author = await find_author(self._client)
        edit = replace(edit, by=author, unix_ms=time.time_ns() // 10**6)
        unrecorded = [last, edit] if edits and not last.by else [edit]
        steps: list[TxnOp] = [ops.delete(self._key) if value is None else ops.put(self._key, value)]
        steps += [
            ops.put(self._key_of(new.number), msgspec.msgpack.encode(new)) for new in unrecorded
        ]
        if edit.number > EDITS_KEPT:
            oldest_kept = self._key_of(edit.number - EDITS_KEPT + 1)
            steps.append(ops.delete(self._prefix, range_end=oldest_kept))
        reply = await self._client.txn([ops.modified(self._key, "==", revision)], steps)
        return reply.revision if reply.succeeded else 0

    def _key_of(self, number: int) -> bytes:
        return self._prefix + b"%010d" % number


def setting_key_of(edit_key: bytes) -> bytes:
    """Return the key of the setting to which a stored edit belongs."""
    return edit_key.removeprefix(PREFIX).rpartition(b"\0")[0]


def state_before(edits: list[Edit], number: int) -> Edit | None:
    """Return the state that undoing an edit would restore; None if that is not known."""
    by_number = {edit.number: edit for edit in edits}
    edit = by_number.get(number)
    if edit is not None and edit.version == 1:
        return Edit(0)  # the edit created the setting
    previous = by_number.get(number - 1)
    return previous if edit and previous and not previous.is_too_large else None


def _create_edit(number: int, value: bytes | None, version: int) -> Edit:
    is_too_large = value is not None and len(value) > VALUE_BYTES_MAX
    return Edit(number, None if is_too_large else value, version, is_too_large=is_too_large)


def _decode(kv: KeyValue) -> Edit | None:
    try:
        edit = msgspec.msgpack.decode(kv.value, type=Edit)
    except UNREADABLE:
        log.warning("ignoring the unreadable edit %r", kv.key)
        return None
    return replace(edit, revision=edit.revision or kv.mod_revision)
