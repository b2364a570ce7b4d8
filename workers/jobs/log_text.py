"""Joins the stored pages of a log, and the end that the job's record has, into one text. No I/O."""

import codecs
from collections.abc import Iterable, Sequence

from coord.workers.jobs.log_pages import LogPage

CUT = "…"  # begins the log in a job's record, if that is only the end
UNKNOWN_GAP = "\n[… output may be missing or repeated here]\n"
_OVERLAP_CHARS = 200


def gap_text(size_bytes: int) -> str:
    """Return the line that replaces missing output."""
    return f"\n[… {size_bytes:,} bytes of output were not kept]\n"


def contiguous_parts(pages: Iterable[LogPage], start: int) -> list[tuple[int, bytes]]:
    """Return the output from offset `start` on, as parts with their offsets. Pages may overlap."""
    parts: list[tuple[int, bytearray]] = []
    end = start
    for page in sorted(pages, key=lambda page: page.start):
        if page.start + len(page.data) < end:
            continue
        if page.start > end or not parts:
            parts.append((max(page.start, end), bytearray()))
        parts[-1][1].extend(page.data[max(0, end - page.start) :])
        end = page.start + len(page.data)
    return [(offset, bytes(data)) for offset, data in parts]


def join_pages(pages: Sequence[LogPage]) -> str:
    """Return the text of one run's decoded pages, with a line for each gap."""
    end = max(page.origin for page in pages)
    decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
    texts = []
    for start, data in contiguous_parts(pages, end):
        if start > end:
            texts.append(decoder.decode(b"", final=True) + gap_text(start - end))
        # An incomplete log may end in the middle of a character.
        texts.append(decoder.decode(data, final=pages[-1].is_last))
        end = start + len(data)
    return "".join(texts)


def append_recorded(stored: str, recorded: str, *, is_complete: bool) -> str:
    """Return the text of the pages, followed by what only the job's record has.

    That is a note of the worker, or the last output of a process that has crashed. The worker reads
    that output from the process's standard error, so its offset in the log is unknown. The two
    texts are joined without a marker only if they overlap in exactly one place.

    Args:
        stored: the text of the pages.
        recorded: the log in the job's record.
        is_complete: whether the pages include the last one.
    """
    recorded = recorded.removeprefix(CUT)
    if is_complete and stored.endswith(recorded):
        return stored
    overlap = stored[-_OVERLAP_CHARS:]
    position = recorded.find(overlap)
    end = position + len(overlap)
    if 0 <= position == recorded.rfind(overlap) and stored.endswith(recorded[:end]):
        return stored + recorded[end:]
    return stored + UNKNOWN_GAP + recorded
