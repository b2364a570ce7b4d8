"""Holds the arguments of a large `enqueue_many` in a temporary file, instead of in memory.

`enqueue_many` reads and converts all calls before it sends the first. So an invalid call enqueues
nothing, and a slow generator neither uses up a job's expiry time nor lets a batch gate open early.

A spool always returns items that equal those it was given. A page of items stays in memory if
encoding would change their arguments, or if no file can be written. The file has no name, so it
never outlives the process.

The handle of each call stays in memory, and takes about 450 bytes. A call with its own options or
key takes more.
"""

import functools
import os
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import IO, NamedTuple, overload
lazy import tempfile

import msgspec
from msgspec.structs import replace

from coord.protocol.limits import MIB
from coord.workers.jobs.calls.new_job import NewJob

PAGE_ITEMS = 256
MEMORY_BYTES = 16 * MIB  # of the first pages, which stay in memory because a file costs CPU time
_ITEM_BYTES = 600  # of a call or a job in memory, without the encoded size of its arguments
_NOT_ENCODABLE = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)

type Arguments = dict[str, object]


def _encode_with_bytes(value: object) -> bytes:
    # Without the conversion, a datetime would return as an equal one in another time zone.
    return msgspec.msgpack.encode(msgspec.to_builtins(value, builtin_types=(bytes,)))


_FORMATS: tuple[tuple[Callable[[object], bytes], Callable[[bytes], list[Arguments]]], ...] = (
    (msgspec.json.encode, msgspec.json.decode),
    (_encode_with_bytes, msgspec.msgpack.decode),
)


class _WrittenPage[Template](NamedTuple):
    templates: list[Template]
    offset: int
    size_bytes: int
    decode: Callable[[bytes], list[Arguments]]


class Spool[Item, Template](Sequence[Item]):
    """A list of calls or jobs that only grows. A *template* is an item without its arguments."""

    def __init__(
        self,
        get_arguments: Callable[[Item], Arguments],
        make_template: Callable[[Item], Template],
        make_item: Callable[[Template, Arguments], Item],
    ) -> None:
        self._get_arguments = get_arguments
        self._make_template = make_template
        self._make_item = make_item
        self._pages: list[list[Item] | _WrittenPage[Template]] = []
        self._rest: list[Item] = []
        self._free_bytes = MEMORY_BYTES
        self._last_read: tuple[int, list[Item]] = (-1, [])

    def __len__(self) -> int:
        return len(self._pages) * PAGE_ITEMS + len(self._rest)

    def __iter__(self) -> Iterator[Item]:
        return chain.from_iterable(map(self._read_page, range(len(self._pages) + 1)))

    @overload
    def __getitem__(self, index: int) -> Item: ...
    @overload
    def __getitem__(self, index: slice) -> list[Item]: ...
    def __getitem__(self, index: int | slice) -> Item | list[Item]:
        position = range(len(self))[index]
        if isinstance(position, range):
            return [self[each] for each in position]
        return self._read_page(position // PAGE_ITEMS)[position % PAGE_ITEMS]

    @property
    def is_over_budget(self) -> bool:
        """Whether the items are too large to be kept in memory."""
        return self._free_bytes < 0

    def templates(self) -> Iterator[Item | Template]:
        """Yield each item or else its template, without reading the file."""
        for page in (*self._pages, self._rest):
            yield from page if isinstance(page, list) else page.templates

    def extend(self, items: Iterable[Item]) -> None:
        """Append items."""
        unread = iter(items)
        while True:
            self._rest += islice(unread, PAGE_ITEMS - len(self._rest))
            if len(self._rest) < PAGE_ITEMS:
                return
            self._pages.append(self._store_page(self._rest))
            self._rest = []

    def _store_page(self, page: list[Item]) -> list[Item] | _WrittenPage[Template]:
        """Write a page's arguments if memory is used up; else return the page as it is."""
        arguments = list(map(self._get_arguments, page))
        if set(map(type, arguments)) != {dict}:  # a subclass has more, such as type notes
            return page
        for encode, decode in _FORMATS:
            with suppress(OSError, *_NOT_ENCODABLE):
                data = encode(arguments)
                self._free_bytes -= len(data) + _ITEM_BYTES * len(page)
                if not self.is_over_budget:
                    break
                if decode(data) == arguments:
                    offset = self._file.seek(0, os.SEEK_END)
                    if self._file.write(data) == len(data):
                        return _WrittenPage(self._share_templates(page), offset, len(data), decode)
        return page

    def _share_templates(self, page: list[Item]) -> list[Template]:
        """Return the template of each item, as one object for equal neighbours."""
        templates: list[Template] = []
        for template in map(self._make_template, page):
            templates.append(templates[-1] if templates and templates[-1] == template else template)
        return templates

    @functools.cached_property
    def _file(self) -> IO[bytes]:
        file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 - a hook may keep the calls
        weakref.finalize(self, file.close)
        return file

    def _read_page(self, number: int) -> list[Item]:
        page = self._pages[number] if number < len(self._pages) else self._rest
        if isinstance(page, list):
            return page
        if self._last_read[0] != number:
            self._file.seek(page.offset)
            arguments = page.decode(self._file.read(page.size_bytes))
            items = map(self._make_item, page.templates, arguments, strict=True)
            self._last_read = (number, list(items))
        return self._last_read[1]


def make_job_spool() -> Spool[NewJob, NewJob]:
    """Return an empty spool for jobs."""
    no_arguments: Arguments = {}
    return Spool(
        lambda new_job: new_job.job.args,
        lambda new_job: _with_arguments(new_job, no_arguments),
        _with_arguments,
    )


def _with_arguments(new_job: NewJob, args: Arguments) -> NewJob:
    return replace(new_job, job=replace(new_job.job, args=args))
