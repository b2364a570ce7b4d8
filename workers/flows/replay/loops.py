"""Loops, which replace the records of each finished round by a position.

Loops are numbered as they begin, and no number is used twice in a job. The calls after the start of
a loop belong to its current round, until it saves or another loop begins. A loop that saves also
forgets all loops that have begun since it did, which is how they nest.
"""

from typing import Any, TypeVar

import msgspec
from attrs import define
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.flows.digests import digest_of
from coord.workers.flows.errors import Unkeepable
from coord.workers.flows.messages import Change, Edit
from coord.workers.flows.note_codes import Topic
from coord.workers.flows.plain_values import BadValue
from coord.workers.flows.records import POSITIONS, Kind, Status
from coord.workers.flows.replay.calls import Call, TaskCalls
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.compensation import Compensation
from coord.workers.flows.replay.divergence import Divergence
from coord.workers.flows.replay.effects import BEGIN, FLUSH, Effects, Wait
from coord.workers.flows.replay.run import Checked, Run
from coord.workers.jobs.lifecycle.durable import RECORDS
from coord.workers.values.classes import field_names

T = TypeVar("T")
OWN_CLASSES: Any = T  # as a type, a TypeVar keeps the classes of any value


class Progress(msgspec.Struct, array_like=True):
    """The metadata that is stored with a loop's position.

    Attributes:
        loops: how many loops of the job have begun.
        items: a hash of the name of the round function, or for `flow.loop` of the items of the
            finished rounds. It is empty in a position that `flow.save` stored, up to 0.11.0.
        opening, following, is_saved_early: only `flow.save` has written them.
        is_repeat: whether `flow.repeat` has saved the position. Up to 0.11.0, that was not stored.
    """

    loops: int
    items: bytes = b""
    opening: list[bytes] = []
    following: bytes = b""
    is_saved_early: bool = False
    is_repeat: bool = False


@define(eq=False)
class OpenLoop:
    """A loop that has begun in this run.

    A *round* is one iteration, and the *position* is the state that a round saves for the next.

    Attributes:
        call: its beginning, with the name of its position.
        kind: the type of its positions.
        undos, spawns: how many undos and spawned jobs the run had when the loop began.
        is_legacy: whether an earlier version has saved its position.
    """

    number: int
    call: Call
    kind: Any
    undos: int
    spawns: int
    progress: Progress
    position: Any
    round: int = 0
    is_legacy: bool = False

    @property
    def prefix(self) -> str:
        """The prefix of the record names in the loop's current round."""
        return f"{self.number}.{self.round}/"


class Loops:
    """The loops of one run."""

    def __init__(self, run: Run, children: Children, compensation: Compensation) -> None:
        self._run = run
        self._children = children
        self._compensation = compensation
        self._open: list[OpenLoop] = []
        self._count = 0

    def begin(
        self, task_calls: TaskCalls, start: object, kind: Any, word: str
    ) -> Effects[OpenLoop]:
        """Begin a loop at its last saved position, or at `start`; `word` names the call."""
        run = self._run
        call = run.identify(Kind.POSITION, f"flow.{word}", None)
        yield BEGIN
        self._check_alone(task_calls, word)
        number = self._count + 1
        undos = len(self._compensation.undos)
        call.name = f"{POSITIONS}{number}"
        call.occurrence = 1
        loop = OpenLoop(number, call, kind, undos, run.work.spawns, Progress(number), start)
        run.trail.reach(call.name)
        if record := run.journal.records.get(call.name):
            run.matcher.reach(call.name)
            loop.is_legacy = record.is_legacy
            if record.hint:
                loop.progress = msgspec.msgpack.decode(record.hint, type=Progress)
            if record.attempts:  # in a position's record, the number of finished rounds
                loop.round = record.attempts
                # `flow.save` could leave the class of a position to the class of `start`.
                needs_class = not (loop.progress.items or record.shape) and field_names(type(start))
                loop.position = run.value(call, record, type(start) if needs_class else kind)
        elif not run.is_frozen:
            # Reserve the loop's number, so that a loop added by a later release cannot reuse it.
            start_record = call.new_record(Status.DONE, run.now_unix_ms())
            run.journal.amend(call.name, run.journal.numbered(start_record))
        self._count = loop.progress.loops
        self._open.append(loop)
        task_calls.restart(loop.prefix)
        return loop

    def check_function(self, loop: OpenLoop, name: str) -> None:
        """Suspend the function unless `flow.repeat` may continue from a loop's position."""
        progress = loop.progress
        digest = digest_of(name)
        if loop.round and progress.items not in (digest, b""):
            call = loop.call
            problem = "ran its finished rounds with a different function"
            if not progress.is_repeat:
                # The state of `flow.loop` lacks the number of the round, so the loop would begin
                # again. No decision is offered.
                problem = f"{call.label} at {call.line} {problem}, or with flow.loop"
                fix = (
                    "Continuing could repeat those rounds. Restore the function's name or the "
                    "`flow.loop`, and make the change under `flow.patch`"
                )
                self._run.diverge(Divergence(call.line, problem, call.name, fix, None, ()))
            self._run.confirm(call, Topic.LOOP_FUNCTION, problem, "", "same")
        progress.items = digest
        progress.is_repeat = True

    def check_items(self, loop: OpenLoop, items: bytes, former: bytes = b"") -> None:
        """Suspend the function unless the finished rounds of `flow.loop` have had these items."""
        if loop.round and loop.progress.items not in (items, former or items):
            problem = "ran its finished rounds with different items"
            self._run.confirm(loop.call, Topic.LOOP_ITEMS, problem, "", "same")
        loop.progress.items = items
        loop.progress.is_repeat = False

    def confirm_loss(self, loop: OpenLoop, name: str) -> None:
        """Suspend the function, unless a person accepts that a replay loses a variable."""
        if not self._run.is_frozen:
            problem = f"modifies `{name}` in its rounds, and a replay would lose that change"
            fix = "Change only the loop's own `state`, or use flow.repeat"
            self._run.confirm(loop.call, Topic.LOOP_VARIABLE.format(name), problem, fix, "same")

    def copy(self, state: object, kind: Any, label: str) -> tuple[Any, bytes, bytes]:
        """Return a state as a replay would restore it, its stored value, and its shape."""
        try:
            value, shape = self._run.values.encode_as(state, kind)
            return self._run.values.decode(value, kind, shape), value, shape
        except BadValue as error:
            raise Unkeepable(f"{label}: the state cannot be stored: {error}") from None

    def save(self, task_calls: TaskCalls, position: object, loop: OpenLoop) -> Effects[Any]:
        """End a round of a loop, and return the new position."""
        run = self._run
        word = loop.call.label.removeprefix("flow.")
        if loop not in self._open:
            raise Misuse(f"flow.{word} cannot continue in a later round of the loop around it")
        loop.position, value, shape = self.copy(position, loop.kind, f"flow.{word}")
        # Saving deletes the round's records, so refuse if a replay would still need them.
        if len(self._compensation.undos) > loop.undos:
            raise Misuse(
                f"flow.{word} would discard the undos of this round; register them earlier"
            )
        if run.work.spawns > loop.spawns:
            raise Misuse(f"flow.{word}: a replay would lose the spawns of this round; enqueue them")
        yield BEGIN
        loop.call.prefix = task_calls.prefix
        loop.call.position = task_calls.position
        yield from run.follow_journal(loop.call)
        loop.call.position = 0
        if run.is_dry:
            run.stop(Checked())
        run.journal.release()
        yield FLUSH
        while run.journal.has_unsent and run.outcome.halt is None:  # a timer has ended meanwhile
            yield FLUSH
        self._check_alone(task_calls, word)
        if run.is_frozen:
            run.work.note_blocked(loop.call)
            yield Wait()
        # Replace the round's records with the new position, in one transaction.
        deletions = self._forget_round(loop)
        loop.round = loop.round + 1
        loop.progress.loops = self._count
        record = replace(
            loop.call.new_record(Status.DONE, run.now_unix_ms()), attempts=loop.round, value=value,
            types=shape, hint=msgspec.msgpack.encode(loop.progress),
        )  # fmt: skip
        run.journal.keep(loop.call.name, record, *deletions)
        task_calls.restart(loop.prefix)
        return loop.position

    def _forget_round(self, loop: OpenLoop) -> list[Change]:
        """Forget the current round and its nested loops; return the deletions to store."""
        run = self._run
        index = self._open.index(loop)
        changes = list[Change]()
        for open_loop in self._open[index:]:
            changes += (
                run.journal.forget_all(open_loop.prefix),
                *self._children.forget(open_loop.prefix),
            )
            if open_loop is not loop and run.journal.drop(open_loop.call.name):
                changes.append(Change(Edit.DELETE, RECORDS + open_loop.call.name))
        del self._open[index + 1 :]
        for name in [name for name in run.matcher.unreached if name not in run.journal.records]:
            run.matcher.reach(name)
        run.trail.forget_round(run.journal.records)
        return changes

    def _check_alone(self, task_calls: TaskCalls, word: str) -> None:
        """Raise Misuse unless the caller is the main task and no other call is in progress."""
        self._run.check()
        if task_calls.is_subtask or self._run.open_calls.count:
            raise Misuse(f"flow.{word} belongs in the function's own task, after its other tasks")
