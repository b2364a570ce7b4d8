"""Decides which waiting claims get which keys. It is no part of the replicated state.

Invariant: after `plan`, no claim waits that could take a key which is neither behind a closed
folder nor promised to a claim under way. Claims are served in the order of their arrival, and those
that wait together share a folder's keys evenly.

Claimers with the same sources share a `_Group`, which knows the folders that may have keys. It
learns of them from the store's changes, so the cost of a key depends neither on the number of empty
folders nor on that of waiting claims.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import heapify, heappop, heappush
from itertools import count

import msgspec

from coord.errors import ErrorCode, ProtocolError, error_from
from coord.protocol import limits
from coord.protocol.codec import Codec
from coord.protocol.requests import FoldersReply, ForEach, Put, Range, Txn, TxnOp, WriteOp
from coord.protocol.waiting_claims import Demand, Sources, claim_txn, end_of
from coord.store.spans import prefix_end
from coord.store.state_machine import Store

FOLDERS_MAX = 64  # in one claim
NAMES_MAX = 1_000_000  # in the sources of all groups: about 400 MB at worst
_FOLDER_BYTES_MAX = limits.KEY_BYTES_MAX // 2  # so that every key in a claim can be decoded

_sources: Codec[Sources] = Codec(Sources)


class _Group(msgspec.Struct, eq=False):
    sources: Sources
    ranks: dict[bytes, int]
    """By the start of the folders' keys."""
    unsearched: list[tuple[bytes, bytes]] = msgspec.field(default_factory=list)
    """The ranges whose folders are not known yet."""
    stocked: dict[int, dict[bytes, None]] = msgspec.field(default_factory=dict)
    """The folders that may have keys, by rank, in the order of their turns."""
    waits: dict[int, _Wait] = msgspec.field(default_factory=dict)
    is_used: bool = True


class _Wait(msgspec.Struct, eq=False):
    claimer: int
    group: _Group
    lease: int
    target: bytes
    demand: Demand
    arrival: int


class _Supply(msgspec.Struct):
    """The keys of one source that are not promised, and the claims that may want them.

    `stored` keys are in the store. Keys `under_way` come from writes that were passed to earlier
    plans and are not applied yet. `arriving` keys come from the writes passed to this plan.
    `rivals` is the number of waiting claims that share them.
    """

    stored: int
    under_way: int
    arriving: int
    rivals: int


class ClaimWaits:
    """The waiting claims of one member, at most one for each claimer.

    A "folder" is the key prefix of one queue. Its subfolder `source` has the keys to claim, and the
    folder is closed while its subfolder `unless` has any key. Folders of a lower "rank" are served
    first. A stored key is "promised" from when a claim is planned for it until `remove`.
    """

    def __init__(self) -> None:
        self._groups: dict[bytes, _Group] = {}
        self._by_start: dict[bytes, dict[_Group, int]] = {}
        self._pattern_lengths: list[int] = []  # of the starts that match many folders, ascending
        self._subfolders: tuple[bytes, ...] = ()
        self._waits: dict[int, _Wait] = {}
        self._arrivals = count()
        self._due: dict[_Group, None] = {}
        self._searching: dict[_Group, None] = {}
        self._closed: dict[bytes, None] = {}  # subfolders whose keys keep claims from waiting keys
        self._promised: Counter[bytes] = Counter()
        self._promises: dict[int, list[tuple[bytes, int]]] = {}
        self._under_way: dict[bytes, int] = {}  # keys of earlier plans' writes that nobody took
        self._revision = 0  # up to which the changes are known

    def __len__(self) -> int:
        return len(self._waits)

    @property
    def is_searching(self) -> bool:
        """Whether `plan` has more to do without any change."""
        return bool(self._searching)

    def is_concerned(self, revision: int, *, has_writes: bool) -> bool:
        """Tell whether `plan` has anything to look at, with the store at this revision."""
        has_news = has_writes or revision != self._revision
        return bool(self._groups and (has_news or self._due or self._searching))

    def is_waiting(self, claimer: int) -> bool:
        """Tell whether the last `plan` has looked at all sources of a claim, and found nothing."""
        return claimer in self._waits and self._waits[claimer].group not in self._searching

    def sources(self, encoded: bytes) -> Sources:
        """Decode sources.

        Raises:
            ProtocolError: they are malformed.
        """
        group = self._groups.get(encoded)
        return _sources.decode(encoded) if group is None else group.sources

    def add(self, claimer: int, sources: bytes, lease: int, target: bytes, demand: Demand) -> None:
        """Let a claim wait; one that replaces another keeps its place in line.

        Raises:
            ProtocolError: the encoded sources are malformed, or the target is not apart from them.
            Unavailable: the sources of all claims would have more than NAMES_MAX names.
        """
        group = self._groups.get(sources) or self._add_group(sources)
        if not target.endswith(b"/") or target.startswith(group.sources.source):
            raise ProtocolError("the target must be another subfolder", ErrorCode.MALFORMED)
        group.is_used = True
        wait = self._waits.get(claimer)
        if wait is not None and wait.group is group:
            wait.lease = lease
            wait.target = target
            wait.demand = demand
        else:
            self.remove(claimer)
            wait = _Wait(claimer, group, lease, target, demand, next(self._arrivals))
            self._waits[claimer] = group.waits[claimer] = wait
        if group.stocked:
            self._due[group] = None

    def remove(self, claimer: int) -> None:
        """Forget a claim that waits, or release the keys of one that was planned."""
        if (wait := self._waits.pop(claimer, None)) is not None:
            del wait.group.waits[claimer]
        for source, keys in self._promises.pop(claimer, ()):
            self._promised[source] -= keys
            if not self._promised[source]:
                del self._promised[source]
            self._under_way.pop(source, None)  # the writes before the claim have ended too
            self._touch(source)

    def plan(
        self,
        store: Store,
        ahead: Sequence[WriteOp] = (),
        is_present: Callable[[int], bool] = lambda _: True,
    ) -> list[tuple[int, Txn]]:
        """Return the claims that can take something, which stop waiting; `remove` each at its end.

        Args:
            store: the applied state.
            ahead: writes that will be applied just before the returned transactions. Until
                they are, claims that come later are planned behind them too.
            is_present: tells whether a claimer would get its answer; if not, its claim is dropped.
        """
        self._follow(store)
        if self._searching:
            self._search(store, next(iter(self._searching)))
        arriving = self._arriving(ahead) if ahead and self._groups else {}
        planned = self._serve(store, arriving, is_present) if self._due else []
        for source, keys in arriving.items():
            if keys:
                self._under_way[source] = self._under_way.get(source, 0) + keys
        return planned

    def _serve(
        self, store: Store, arriving: dict[bytes, int], is_present: Callable[[int], bool]
    ) -> list[tuple[int, Txn]]:
        """Plan the claims that are due, and leave in `arriving` what they do not take."""
        due = self._due
        self._due = {}
        # Merge the waiting lines of all groups, so that claims are served in order of arrival.
        lines = (iter(group.waits.values()) for group in due if group not in self._searching)
        heads = [(wait.arrival, wait, line) for line in lines if (wait := next(line, None))]
        heapify(heads)
        supplies: dict[bytes, _Supply | None] = {}

        def supply(group: _Group, folder: bytes) -> _Supply | None:
            source = folder + group.sources.source
            if source not in supplies:
                supplies[source] = self._supply(store, group, folder, arriving.get(source, 0))
            return supplies[source]

        planned = []
        ended = []
        while heads:
            _, wait, line = heappop(heads)
            if not is_present(wait.claimer):
                ended.append(wait)
            elif shares := self._take(wait, supply):
                ended.append(wait)
                txn = claim_txn(wait.group.sources, wait.target, wait.lease, shares)
                planned.append((wait.claimer, txn))
            elif not (wait.demand.ranks or wait.demand.bounds):
                continue  # those behind it would find nothing either
            if following := next(line, None):
                heappush(heads, (following.arrival, following, line))
        for wait in ended:
            del self._waits[wait.claimer], wait.group.waits[wait.claimer]
        self._note_left(supplies, arriving)
        return planned

    def _note_left(self, supplies: dict[bytes, _Supply | None], arriving: dict[bytes, int]) -> None:
        for source, left in supplies.items():
            if left is not None and source in arriving:
                arriving[source] = left.arriving
            if left is not None and source in self._under_way:
                self._under_way[source] = left.under_way

    def sweep(self) -> None:
        """Forget the sources that nobody has used since the last call."""
        unused = [key for key, group in self._groups.items() if not (group.is_used or group.waits)]
        for key in unused:
            group = self._groups.pop(key)
            self._searching.pop(group, None)
            for start in group.ranks:
                del self._by_start[start][group]
                if not self._by_start[start]:
                    del self._by_start[start]
        for group in self._groups.values():
            group.is_used = False
        self._under_way.clear()  # of writes that have failed
        if unused:
            self._index_groups()

    # --- which folders have keys ---

    def _add_group(self, encoded: bytes) -> _Group:
        sources = _sources.decode(encoded)
        ranks = {
            sources.root + start: at for at, rank in enumerate(sources.ranks) for start in rank
        }
        names = sum(len(group.ranks) + 1 for group in self._groups.values())
        if names + len(ranks) >= NAMES_MAX or len(self._groups) >= limits.CLAIM_GROUPS_MAX:
            raise error_from(ErrorCode.TOO_MANY_REQUESTS, "too many different claims wait here")
        if not self._groups:
            self._revision = 0  # the changes were not followed
        group = self._groups[encoded] = _Group(sources, ranks)
        for start, rank in ranks.items():
            self._by_start.setdefault(start, {})[group] = rank
        self._index_groups()
        self._restart_search(group)
        return group

    def _index_groups(self) -> None:
        everyone = [group.sources for group in self._groups.values()]
        self._subfolders = tuple(
            {b"/" + suffix for sources in everyone for suffix in (sources.source, sources.unless)}
        )
        self._pattern_lengths = sorted({
            len(sources.root) + len(start)
            for sources in everyone for rank in sources.ranks
            for start in rank if start[-1:] != b"/"
        })  # fmt: skip

    def _restart_search(self, group: _Group) -> None:
        group.unsearched = []
        for start, rank in group.ranks.items():
            if start.endswith(b"/") and start != group.sources.root:
                group.stocked.setdefault(rank, {})[start] = None
            else:
                group.unsearched.append((start, prefix_end(start)))
        (self._searching if group.unsearched else self._due)[group] = None

    def _search(self, store: Store, group: _Group) -> None:
        """Look at one page of the folders of a pattern."""
        low, high = group.unsearched.pop()
        page = store.read(Range(low, high, folder_depth=group.sources.root.count(b"/") + 1))
        assert isinstance(page, FoldersReply), page
        for folder in page.folders:
            source = folder + group.sources.source
            if folder.endswith(b"/") and store.count(source, end_of(source)):
                self._touch(source)
        if page.next_key:
            group.unsearched.append((page.next_key, high))
        if not group.unsearched:
            del self._searching[group]
            self._due[group] = None

    def _follow(self, store: Store) -> None:
        """Mark the folders that have changed since the last call, or search again if unknown."""
        known = self._revision
        self._revision = store.revision
        if not self._groups or known == self._revision:
            return
        if not known or (changed := store.changed_folders(known + 1)) is None:
            self._under_way.clear()
            for group in self._groups.values():
                self._restart_search(group)
            return
        subfolders, has_large_deletes = changed
        for subfolder in [*subfolders, *self._closed] if has_large_deletes else subfolders:
            if subfolder.endswith(self._subfolders):
                self._closed.pop(subfolder, None)
                self._under_way.pop(subfolder, None)
                self._touch(subfolder)

    def _arriving(self, ops: Sequence[WriteOp]) -> dict[bytes, int]:
        """Return how many keys writes will probably add to each source."""
        arriving: dict[bytes, int] = {}
        for key, keys in _puts(ops):
            subfolder = key[: key.rfind(b"/") + 1]
            if subfolder.endswith(self._subfolders):
                arriving[subfolder] = arriving.get(subfolder, 0) + keys
        for subfolder in arriving:
            self._touch(subfolder)
        return arriving

    def _touch(self, subfolder: bytes) -> None:
        """Make all groups that serve the subfolder's parent check it for keys again."""
        folder = subfolder[: subfolder.rfind(b"/", 0, -1) + 1]
        for group, rank in self._serving(folder).items():
            group.stocked.setdefault(rank, {})[folder] = None
            if group.waits:
                self._due[group] = None

    def _serving(self, folder: bytes) -> dict[_Group, int]:
        """Return the groups that serve a folder, each with its rank there."""
        if len(folder) > _FOLDER_BYTES_MAX:
            return {}
        root_bytes = folder.rfind(b"/", 0, -1) + 1
        starts = [
            folder[:length]
            for length in self._pattern_lengths
            if root_bytes <= length < len(folder)
        ]
        return {
            group: rank
            for start in (*starts, folder)  # the longest match comes last
            for group, rank in self._by_start.get(start, {}).items()
            if len(group.sources.root) == root_bytes
        }

    # --- who gets them ---

    def _supply(self, store: Store, group: _Group, folder: bytes, arriving: int) -> _Supply | None:
        """Return what a folder has; None if it is empty or closed."""
        source = folder + group.sources.source
        unless = folder + group.sources.unless
        stored = store.count(source, end_of(source))
        under_way = self._under_way.get(source, 0)
        if not (stored or under_way or arriving):
            return None
        if store.count(unless, end_of(unless)):
            self._closed[unless] = None
            return None
        rivals = sum([len(rival.waits) for rival in self._serving(folder)])
        return _Supply(max(0, stored - self._promised.get(source, 0)), under_way, arriving, rivals)

    def _take(
        self, wait: _Wait, supply: Callable[[_Group, bytes], _Supply | None]
    ) -> list[tuple[bytes, int]]:
        """Promise keys to a claim; return the number for each folder."""
        group = wait.group
        room = wait.demand.room
        root = group.sources.root
        bounds = {root + name: (fitting, most) for name, fitting, most in wait.demand.bounds}
        shares: list[tuple[bytes, int]] = []
        for rank in sorted(group.stocked):
            if not room or len(shares) == FOLDERS_MAX or 0 < wait.demand.ranks <= rank:
                break
            line = group.stocked[rank]
            most_folders = min(room, FOLDERS_MAX - len(shares))
            supplies = _first_supplied(group, line, supply, bounds, most_folders)
            wanted = {
                folder: min(
                    -(-_size(folder_supply) // folder_supply.rivals),
                    bounds.get(folder, _ANY)[1],
                    room,
                )
                for folder, folder_supply in supplies.items()
            }
            for folder, share in _divide_evenly(room, wanted):
                room -= share
                fitting, most = bounds.get(folder, _ANY)
                share = min(max(share, fitting), most, _size(supplies[folder]))
                self._promise(wait, folder + group.sources.source, supplies[folder], share)
                shares.append((folder, share))
                # Move the folder to the end, so that the folders of a rank take turns.
                line[folder] = line.pop(folder)
            if not line:
                del group.stocked[rank]
        return shares

    def _promise(self, wait: _Wait, source: bytes, supply: _Supply, keys: int) -> None:
        # Arriving keys need no promise: they are claimed in the entry that brings them.
        stored = min(keys, supply.stored)
        under_way = min(keys - stored, supply.under_way)
        promised = stored + under_way
        supply.stored -= stored
        supply.under_way -= under_way
        supply.arriving -= keys - promised
        supply.rivals = max(1, supply.rivals - 1)
        if promised:
            self._promised[source] += promised
            self._promises.setdefault(wait.claimer, []).append((source, promised))


_ANY = (0, limits.CLAIM_KEYS_MAX)


def _size(supply: _Supply) -> int:
    return supply.stored + supply.under_way + supply.arriving


def _first_supplied(
    group: _Group,
    line: dict[bytes, None],
    supply: Callable[[_Group, bytes], _Supply | None],
    bounds: dict[bytes, tuple[int, int]],
    most: int,
) -> dict[bytes, _Supply]:
    """Return the first folders of a line that have keys to give, and drop the empty ones."""
    supplies = {}
    empty = []
    for folder in line:
        if (folder_supply := supply(group, folder)) is None:
            empty.append(folder)
        elif _size(folder_supply) and bounds.get(folder, _ANY)[1]:
            supplies[folder] = folder_supply
            if len(supplies) == most:
                break
    for folder in empty:
        del line[folder]
    return supplies


def _divide_evenly(room: int, wanted: dict[bytes, int]) -> list[tuple[bytes, int]]:
    """Divide room evenly, as far as each wants it. The largest shares come last."""
    shares: list[tuple[bytes, int]] = []
    for folder, most in sorted(wanted.items(), key=lambda pair: pair[1]):
        share = min(most, -(-room // (len(wanted) - len(shares))))
        shares.append((folder, share))
        room -= share
    return sorted(shares, key=lambda pair: pair[1])


def _puts(ops: Iterable[WriteOp | TxnOp]) -> Iterator[tuple[bytes, int]]:
    """Yield the keys that writes put if all their conditions hold, and how many begin like each."""
    for op in ops:
        if type(op) is Put:
            yield op.key, 1
        elif type(op) is Txn:
            yield from _puts(op.success)
        elif type(op) is ForEach:
            yield from ((column.prefix, op.rows) for column in op.columns if not column.delete)
