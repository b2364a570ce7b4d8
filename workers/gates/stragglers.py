"""Decides whose jobs those are that succeed soon after a stage of a schedule's run has opened.

If a doubled job has completed a count, the missing one comes after the opening. Were it counted
for the next run, that would open too early as well, and so would all later ones.

Until `Opening.closes_unix_ms`, such jobs belong to the run that has opened. A stage without a
`gate_timeout` has not said when its count ends, and they may also be early ones of the next run.
Until `Opening.unsure_unix_ms`, two signs therefore decide: they are fewer than a whole count, and
the stage has had to wait for jobs before.

    both signs   they belong to the run that has opened, and outdate it
    one sign     the next run counts them, but they outdate this one, and the doctor warns
    neither      they are early jobs of the next run

That is a guess, so it must not starve the next run: once that has waited for a whole interval, it
counts them after all, and the doctor warns.
"""

from collections.abc import Iterable

from attrs import frozen
from msgspec.structs import replace

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.conditions import Leaf, QueueSize
from coord.workers.gates.counts import read_totals, successes_after
from coord.workers.gates.windows import Mark, Opening
from coord.workers.jobs.keys import Places


@frozen
class Stragglers:
    """What has succeeded after an opening, and is or may be of its run.

    Attributes:
        mark: the stage's mark, beyond those that the next run does not count.
        revision: that of the last one; 0 if there is none.
        are_carried: whether the next run counts some of them.
    """

    mark: Mark
    revision: int
    are_carried: bool


async def find_stragglers(
    client: KeyStore, places: Places, gate: Iterable[Leaf], mark: Mark, opening: Opening
) -> Stragglers:
    """Return the stragglers of the last opening of a stage, so far."""
    sizes = [it for it in gate if isinstance(it, QueueSize) and it.place == "done"]
    done, last, are_carried = dict(mark.done), 0, False
    for queue, total in (await read_totals(client, places, done, 0)).items():
        since = await successes_after(client, places, queue, mark.revision)
        own = [revision for revision, unix_ms in since if unix_ms <= opening.closes_unix_ms]
        soon = [revision for revision, unix_ms in since if unix_ms <= opening.unsure_unix_ms]
        # Below 0 if the repair of an earlier due time has taken some; above if some were folded.
        unlisted = total - done[queue] - len(since)
        taken = max(len(own) + min(unlisted, 0), 0)
        unsure = len(soon) + unlisted - taken if len(soon) > len(own) else 0
        is_part = any(unsure < it.at_least for it in sizes if it.queue == queue)
        if unsure > 0 and (is_part or mark.lasted_ms):
            own = soon
            if is_part and mark.lasted_ms:
                taken += unsure
            else:
                are_carried = True
        done[queue] += taken
        last = max([last, *own])
    moved = {queue: more for queue in done if (more := done[queue] - mark.done[queue])}
    guessed = moved if opening.unsure_unix_ms else {}
    return Stragglers(replace(mark, done=done, guessed=guessed), last, are_carried)


def without_guess(mark: Mark, now_unix_ms: int) -> Mark:
    """Return the mark from which the presumed stragglers count for the next run."""
    done = {queue: count - mark.guessed.get(queue, 0) for queue, count in mark.done.items()}
    return replace(mark, done=done, guessed={}, carried_unix_ms=now_unix_ms)
