"""Pages keep their stored form, and a text that is joined from them marks what is missing."""

import os
import random
from pathlib import Path

import pytest

from coord.testing.local import in_loop
from coord.workers import roles
from coord.workers.child.paged_log import PagedTail, PageTarget
from coord.workers.functions.job_log import LogReader
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.log_pages import LogEntry, LogKeys, LogPage, decode_page, encode
from coord.workers.jobs.log_text import UNKNOWN_GAP, append_recorded, gap_text, join_pages
from tests.workers.jobs.stored_logs import store_log

GOLDEN = Path(__file__).parents[2] / "golden/log-pages-level-5.txt"
KEYS = LogKeys(Places())
JOB = JobId.parse("mail:5000000000000012a0000")
RECORDS = {
    KEYS.entry(JOB, 1_000): LogEntry("send", 20_000, 86_400_000),
    KEYS.page(JOB, 1_000, 0): LogPage(2, 0, b"first\n"),
    KEYS.page(JOB, 1_000, 8_192): LogPage(2, 8_192, b"", "@encoded(zlib)eA==", 3, is_last=True),
}
TEXT = "".join(f"line {number}\n" for number in range(1_000))


def test_the_stored_form_is_unchanged():
    stored = dict(line.split() for line in GOLDEN.read_text().splitlines())
    assert stored == {key.decode(): encode(record).hex() for key, record in RECORDS.items()}
    assert [decode_page(bytes.fromhex(value)) for value in stored.values()][1:] == [
        *RECORDS.values()
    ][1:]


@pytest.mark.parametrize(("queue", "may_read"), [("mail", True), ("mail2", False)])
def test_a_role_for_one_queue_reads_only_the_pages_of_that_queue(queue, may_read):
    key = KEYS.page(JOB, 1_000, 0)
    permissions = roles.viewer(Places().space, [queue])
    assert any(granted.key <= key < granted.range_end for granted in permissions) is may_read


@pytest.mark.parametrize("seed", range(40))
def test_any_sequence_of_writes_keeps_its_beginning_and_its_end(seed):
    rng = random.Random(seed)
    end_bytes = rng.choice((512, 5_000, 16_384, 40_000))
    head_bytes = rng.choice((1, 8_192, 30_000, 200_000))
    chunks = []
    tail = PagedTail(end_bytes)
    tail.target = PageTarget(1, chunks.append, head_bytes, "f", None, os.getpid())
    output = ""
    size_bytes = end_bytes + rng.choice((0, 10_000, 100_000))
    while len(output) <= size_bytes:
        written = rng.randbytes(rng.choice((1, 40, 400, 4_096, 20_000))).hex()
        output += written
        tail.add(written.encode())
        if rng.random() < 0.3:
            tail.text()  # as for a follower, this drops what is before the end
    tail.finish()
    if (missing_bytes := len(output) - head_bytes - end_bytes) > 0:
        output = output[:head_bytes] + gap_text(missing_bytes) + output[-end_bytes:]
    assert join_pages([LogPage(1, chunk.start, chunk.data) for chunk in chunks]) == output
    assert [chunk for chunk in chunks if chunk.is_last] == chunks[-1:]


@pytest.mark.parametrize(
    ("stored", "recorded", "is_complete", "expected"),
    [
        (TEXT, f"…{TEXT[-900:]}", True, TEXT),
        (TEXT, f"…{TEXT[-900:]}a note", True, f"{TEXT}a note"),
        (TEXT[:-500], f"…{TEXT[-900:]}", False, TEXT),
        (TEXT[:500], "…end", False, f"{TEXT[:500]}{UNKNOWN_GAP}end"),
        ("." * 900, "…" + "." * 300, False, "." * 900 + UNKNOWN_GAP + "." * 300),
    ],
    ids=["complete", "note", "crash", "no overlap", "ambiguous overlap"],
)
def test_the_record_adds_only_what_the_pages_lack(stored, recorded, is_complete, expected):
    assert append_recorded(stored, recorded, is_complete=is_complete) == expected


@in_loop
async def test_an_attempt_whose_worker_was_lost_has_the_pages_that_were_stored(store):
    history = (Attempt(1, "lost"), Attempt(2, "lost"), Attempt(3, "failed", "w", 900, 950, "short"))
    job_id = await store.enqueue("mail", Job("send", history=history))
    await store_log(store, job_id, 500, b"second", attempt=2, is_complete=False)
    logs = await LogReader(store, await store.find(job_id)).read_all()
    assert [log.text for log in logs] == ["", f"second{UNKNOWN_GAP}", "short"]
