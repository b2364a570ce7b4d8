"""A plan says what an action would do. Its token lets a person confirm exactly that.

To confirm, the action is planned again. If the token differs, nothing is changed. Otherwise the
action's first write carries the plan's conditions, so that of two simultaneous confirmations only
one succeeds.

Opening a gate for one batch releases the jobs that its plan has counted, unless the gate has
`admit_late`. "Run now" also runs a job that has only failed again with the same kind of error.
"""

import asyncio
import hashlib
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any, cast

import msgspec
from attrs import define, field, frozen

from coord.client import ops
from coord.errors import NotDone, Refused
from coord.protocol.requests import Compare, TxnOp, TxnReply
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.queries.lookup import range_replies

ROWS_MAX = 12
_TOKEN = re.compile(r"(?P<revision>\d+)(-(?P<approved>\d+)-(?P<released>\d+))?-(?P<digest>\w+)")
_MARKS = ("approved", "released")


class Change(msgspec.Struct, frozen=True):
    """One row of a plan. `before` is null for a value that is new or stays the same."""

    label: str
    before: str | None
    after: str


@frozen
class Approvals:
    """The latest approvals of the work that a plan stops. A later one makes the plan stale.

    Attributes:
        revision: that of the latest approval; 0 if there is none.
        released_unix_ms: when a stage last opened without its approval, as at a deadline.
        conditions: that no further approval has been given.
    """

    revision: int = 0
    released_unix_ms: int = 0
    conditions: Sequence[Compare] = ()


@frozen(kw_only=True)
class Plan:
    """What an action would do. Its texts contain no secrets.

    The token covers `rows`, `effects` and `targets`. Progress counts and relative times therefore
    belong in the other fields, or a busy system would refuse every confirmation.

    Attributes:
        question: such as "Resume queue mail?".
        rows: what changes.
        effects: sentences that say what follows, such as what is sent or repeated.
        warnings: sentences about risks.
        notes: sentences about the present state.
        refusal: why the action is impossible or would have no effect; "" if it can be confirmed.
        details: JSON data for a page that shows more than these texts.
        targets: JSON data that identifies what is changed, such as this wait or this pause.
        conditions: what the action's first write requires; see `read_conditions`.
        only_stops: the action only stops work and can be undone, so nothing but `approvals`
            makes its plan stale.
        approvals: see `actions.approvals`.
        revision: for a search, the revision at which it counted. The action must skip whatever has
            changed since. The token then carries this revision, and covers only `targets`.
        prepared: whatever the planner has computed for the action.
    """

    question: str = ""
    rows: Sequence[Change] = ()
    effects: Sequence[str] = ()
    warnings: Sequence[str] = ()
    notes: Sequence[str] = ()
    refusal: str = ""
    details: object = None
    targets: object = None
    conditions: Sequence[Compare] = ()
    only_stops: bool = False
    approvals: Approvals = Approvals()
    revision: int = 0
    prepared: Any = None

    @property
    def token(self) -> str:
        """The text that confirms this plan, and no plan with other targets or effects."""
        marks = (self.approvals.revision, self.approvals.released_unix_ms)
        return "-".join(map(str, (self.revision, *(marks if any(marks) else ()), self._digest)))

    def is_confirmed_by(self, token: str) -> bool:
        """Tell whether the person who saw the plan with this token has agreed to this plan."""
        parts = _TOKEN.fullmatch(token)
        revision, released_unix_ms = (int((parts and parts[name]) or 0) for name in _MARKS)
        if self.approvals.revision > revision or self.approvals.released_unix_ms > released_unix_ms:
            return False
        shown = parts and (int(parts["revision"]), parts["digest"])
        return self.only_stops or shown == (self.revision, self._digest)

    @property
    def _digest(self) -> str:
        covered = self.targets if self.revision else (self.targets, self.rows, self.effects)
        text = hide_url_secrets(msgspec.json.encode(covered, order="sorted").decode())
        return hashlib.sha256(text.encode()).hexdigest()[:32]

    @property
    def lines(self) -> list[str]:
        """The plan as text for a terminal, without its question."""
        rows = (
            f"{row.label}: {'' if row.before is None else f'{row.before} -> '}{row.after}"
            for row in self.rows
        )
        warnings = (f"warning: {warning}" for warning in self.warnings)
        return [*rows, *self.effects, *self.notes, *warnings]


def shortened(rows: Sequence[Change]) -> list[Change]:
    """Return the first rows, and one that counts the others. `targets` must then cover those."""
    if len(rows) <= ROWS_MAX:
        return list(rows)
    return [*rows[:ROWS_MAX], Change("Others", None, f"{len(rows) - ROWS_MAX:,} more")]


Planner = Callable[[int], Awaitable[Plan]]
"""Plans an action. Its argument is the `revision` of the plan to confirm, or 0 for a preview."""


class StalePlan(Refused):
    """The confirmed plan is no longer true, and nothing was changed. `plan` is the present one."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan.refusal or "the plan has changed since it was shown; review it again")
        self.plan = plan


async def apply_confirmed[T](
    job_space: JobSpace,
    token: str,
    planner: Planner,
    apply: Callable[[JobSpace, Plan], Awaitable[T]],
) -> T:
    """Plan an action again, and apply it if the plan still has this token.

    `apply` must write through the job space that it is given, which enforces the conditions.

    Raises:
        StalePlan: the plan has another token now, or has no effect.
    """
    revision_text = token.partition("-")[0]
    revision = int(revision_text) if revision_text.isdecimal() else 0
    for _ in range(TRIES_MAX):
        plan = await planner(revision)
        if plan.refusal or not plan.is_confirmed_by(token):
            raise StalePlan(await planner(0) if plan.revision else plan)
        conditions = plan.approvals.conditions if plan.only_stops else plan.conditions
        if not conditions:
            return await apply(job_space, plan)
        client = _ConditionalClient(job_space.client, conditions)
        with suppress(_ConditionFailed):
            result = await apply(job_space.through(cast("JobClient", client)), plan)
            if not client.has_failed:  # `apply` may have caught the exception
                return result
    raise Contended


async def read_conditions(client: KeyStore, *keys: bytes) -> list[Compare]:
    """Return the conditions that these keys stay as they are now. A key ending in "/" is a prefix.

    Call this before you read the facts of the plan, so that no change can fall in between. A failed
    condition only causes another planning; it is the token that decides whether a plan is stale.
    """
    reads = [ops.get(key, prefix=key.endswith(b"/"), count_only=True) for key in keys]
    reply = await client.txn(success=reads)
    conditions = []
    for key, found in zip(keys, range_replies(reply), strict=True):
        if not found.count:
            conditions.append(ops.missing(key, prefix=key.endswith(b"/")))
        elif key.endswith(b"/"):
            conditions += [unchanged_since(key, reply.revision), ops.count(key, "==", found.count)]
        else:
            conditions += [ops.modified(key, "<", reply.revision + 1), ops.exists(key)]
    return conditions


class _ConditionFailed(NotDone):
    """Something that a plan depends on changed just before the action's first write."""


@define
class _ConditionalClient:
    """A client that adds conditions to its transactions, until one of them has written."""

    _client: JobClient
    _conditions: Sequence[Compare]
    has_failed: bool = False
    _first_write: asyncio.Lock = field(factory=asyncio.Lock)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    async def put(self, *arguments: Any, **options: Any) -> Any:
        return (await self.txn(success=[ops.put(*arguments, **options)])).replies[0]

    async def delete(self, *arguments: Any, **options: Any) -> Any:
        return (await self.txn(success=[ops.delete(*arguments, **options)])).replies[0]

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        request = ops.txn(compare, success, failure)
        if not ops.is_read_only(request):
            async with self._first_write:  # it may falsify the conditions for concurrent writes
                if self._conditions:
                    outer_reply = await self._client.txn(self._conditions, [request])
                    self.has_failed = not outer_reply.succeeded
                    if self.has_failed:
                        raise _ConditionFailed("the plan has changed")
                    reply = cast("TxnReply", outer_reply.replies[0])
                    branch = request.success if reply.succeeded else request.failure
                    if not ops.is_read_only(ops.txn(success=branch)):
                        self._conditions = ()
                    return reply
        return await self._client.txn(request.compare, request.success, request.failure)
