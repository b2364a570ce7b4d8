"""The result of the demonstration, as text and for programs."""

from collections.abc import Iterator, Sequence

import msgspec

from coord.demo.corpus import Reason
from coord.demo.partials import LeftOut
from coord.demo.search import Hit

NAMED = 3  # files named per reason for leaving them out


class Answer(msgspec.Struct, frozen=True):
    """A query and the files found, the best match first."""

    query: str
    hits: list[Hit]


class Summary(msgspec.Struct, frozen=True):
    """The result of the whole run.

    Attributes:
        files: number of files in the last index.
        terms: number of different terms in it.
        occurrences: number of occurrences of all terms.
        jobs: number of ended jobs, of all stages of all builds.
        retries: number of attempts beyond the first, of all jobs.
        duplicates_refused: number of results refused because the claim had ended.
        seconds: time from the start of the first process to the last check.
        complete: whether every check succeeded.
        checks: each check by name.
        builds: number of builds.
        nodes: number of nodes; workers: likewise.
        killed_node: the leader that was killed with -9; killed_worker: likewise.
        builders: the elected builders, in order.
        index: the published file.
        answers: the queries, answered from the copy of a worker.
        trouble: what went wrong, as text; empty if nothing did.
        left_out: the files that are not in the index, with the reasons.
        taken_over: number of jobs that the killed worker held and another one completed.
    """

    files: int
    terms: int
    occurrences: int
    jobs: int
    retries: int
    duplicates_refused: int
    seconds: float
    complete: bool
    checks: dict[str, bool]
    builds: int
    nodes: int
    workers: int
    killed_node: str
    killed_worker: str
    builders: list[str]
    index: str
    answers: list[Answer]
    trouble: str = ""
    left_out: Sequence[LeftOut] = ()
    taken_over: int = 0


def summary_lines(summary: Summary) -> Iterator[str]:
    """Yield the summary as lines of text."""
    for answer in summary.answers:
        hits_text = ", ".join(f"{hit.path} ({hit.score:.2f})" for hit in answer.hits)
        yield f"search {answer.query!r}: {hits_text or 'nothing'}"
    yield (
        f"index: {summary.files} files, {summary.terms} terms, {summary.occurrences} occurrences"
        f" from {summary.jobs} jobs of {summary.builds} builds in {summary.seconds:.1f} s"
    )
    for reason in Reason:
        paths = [file.path for file in summary.left_out if file.reason is reason]
        if paths:
            more = ", ..." if len(paths) > NAMED else ""
            yield f"skipped, {reason}: {len(paths)} ({', '.join(paths[:NAMED])}{more})"
    yield (
        f"killed -9: node {summary.killed_node or 'none'}, worker "
        f"{summary.killed_worker or 'none'}; {summary.taken_over} of its jobs taken over, "
        f"{summary.retries} retries, {summary.duplicates_refused} duplicates refused; builders in "
        f"order: {', '.join(summary.builders) or 'none'}"
    )
    for name, held in summary.checks.items():
        yield f"  {'yes' if held else 'NO '}  {name}"
    if summary.trouble:
        yield f"trouble: {summary.trouble}"
    yield "complete" if summary.complete else "NOT complete"
