"""Writes the rule of a limit, also for a source that declares it; see `coord.workers.reconcile`."""

import logging
from typing import ClassVar

import msgspec
from attrs import frozen

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.limits.rule import (
    Limit,
    SignedLimit,
    check_rule_for,
    check_rule_name,
    decode_rule,
    encode_rule,
    queue_of,
    rule_warnings,
)
from coord.workers.reconcile.kind import Definition, Kind
from coord.workers.reconcile.merge import Fields

log = logging.getLogger("coord.workers")


@frozen
class LimitKind(Kind[Limit]):
    """The rules of the limits of one space."""

    name: ClassVar[str] = "limit"
    stored_as: ClassVar[type[Limit]] = SignedLimit
    client: KeyStore
    places: Places

    def definition(self, name: str, rule: Limit) -> Definition[Limit]:
        """Return the declaration of a rule; raise Misuse if it or its name is invalid."""
        definition = Definition(self, check_rule_name(name), check_rule_for(name, rule))
        for warning in rule_warnings(name, rule):
            log.warning("limit %.200r: %s", name, warning)
        return definition

    def key(self, name: str) -> bytes:
        """Return the key of a limit's rule."""
        return self.places.rule(name)

    def encode(self, value: Limit) -> bytes:
        """Encode a rule, without the user who set it."""
        return encode_rule(value)

    def decode(self, stored: bytes) -> Limit | None:
        """Decode a stored rule; None if it is invalid."""
        return decode_rule(stored)

    def fields(self, value: Limit) -> Fields:
        """Return a rule's fields by name."""
        return msgspec.structs.asdict(value)

    def build(self, name: str, fields: Fields) -> Limit:
        """Build a rule from its fields; raise Misuse if it is invalid."""
        return check_rule_for(name, Limit(**fields))

    def groups(self, stored: Fields, declared: Fields) -> list[tuple[str, ...]]:
        """Return the fields that must change together: a rate and its period."""
        return [("rate", "period_ms")]

    async def write(
        self, name: str, old: Limit | None, new: Limit | None, by: str, why: str
    ) -> PendingTxn:
        """Build the transaction that stores the rule `new`, or removes the rule for None."""
        value = None if new is None else await self.stored(new)
        return PendingTxn((), tuple(self.steps(name, value)))

    async def stored(self, rule: Limit) -> bytes:
        """Encode a rule for storage, together with the current user.

        Raises:
            Refused: it is above the format level of the space.
        """
        await FormatLevel(self.client, self.places).check(rule)
        return encode_rule(rule, await user_of(self.client))

    def steps(self, name: str, value: bytes | None) -> list[TxnOp]:
        """Build the operations that store an encoded rule (None removes it) and drop its bucket."""
        rule_key = self.key(name)
        bucket_key = self.places.bucket(name)
        operations: list[TxnOp] = [
            ops.put(rule_key, value) if value else ops.delete(rule_key),
            ops.delete(bucket_key),
        ]
        if (queue := queue_of(name)) is not None:
            queue_limit_key = self.places.queue(check_name("queue", queue)).limit
            operations.append(
                ops.put(queue_limit_key, name) if value else ops.delete(queue_limit_key)
            )
        return operations
