"""Finds the code of a record from its message. Releases before 0.8.0 stored no codes.

These texts are stored data, so do not change them when a message changes. The codes are those of
`jobs.fields.cause_codes`, `flows.note_codes` and `pipelines.cause_codes`.
"""

_CAUSE_PREFIXES = {  # the first match wins
    "worker_lost_uncounted": "its worker was lost with other jobs in it; not counted",
    "worker_lost": "its worker was lost",
    "crash_uncounted": "its process crashed with other jobs in it; not counted",
    "bad_arguments": "bad arguments: ",
    "unknown_function": "no job function named",
    "replaced": "replaced by another ",
    "waiting_for_job": "waits for job ",
    "pipeline_stopped": "its pipeline was stopped: ",
    "without_undo": "(without undo) ",
    "run_stopped": "its run was stopped: ",
}
_NOTE_PREFIXES = {
    "unreadable_result": "this release cannot read its value",
    "unstored_result": "its result cannot be kept",
    "shared_crash": "its process has died with other jobs in it",
    "mistake": "a mistake in the code",
    "arguments_ignored": "called with other arguments",
}


def code_of_old_text(text: str) -> str:
    """Return the code of a job's cause or progress message."""
    return _find_code(text, _CAUSE_PREFIXES)


def code_of_old_note(note: str) -> str:
    """Return the code of the note of a journal record."""
    return _find_code(note, _NOTE_PREFIXES)


def code_of_old_skip(cause: str) -> str:
    """Return the code of a skipped stage."""
    return "gate_timeout" if cause.startswith("it has waited") else "not_needed"


def code_of_old_stop(cause: str) -> str:
    """Return the code of a stopped pipeline."""
    if cause.startswith("stage "):
        return "stage_failed"
    return "timeout" if cause.startswith("timeout of ") else "cancelled"


def _find_code(text: str, prefixes: dict[str, str]) -> str:
    if text:  # a replay asks for every record, and few have a note
        for code, prefix in prefixes.items():
            if text.startswith(prefix):
                return code
    return "other"
