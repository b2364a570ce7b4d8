"""Applies the codecs to type notes, because a class such as `Rejected` can be a secret."""

from collections.abc import Mapping

from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import Undecodable
from coord.workers.jobs.errors import RefusedValue
from coord.workers.jobs.fields.type_notes import NOTE_HEADER, read_refusal
from coord.workers.jobs.job import Job, JobOutcome, type_notes_of

RESULT_NOTE = "@result"  # in place of the name of an argument
UNREADABLE_NOTE = "unreadable"
_BLOCK_CHARS = 256


def pad_note(note: str) -> str:
    """Pad a note, so that its encrypted length does not reveal the length of a class's name."""
    return note + " " * (-len(note) % _BLOCK_CHARS)


def seal_note(codecs: Codecs | None, job: str, name: str, note: str) -> str:
    """Encode the note of the argument `name` of a job function.

    Raises:
        Misuse, StorageUnavailable: see Codec.
    """
    if codecs is None or not note:
        return note
    return str(codecs.encode(job, _describe(name), pad_note(note) if codecs.encrypts else note))


def unseal_note(codecs: Codecs | None, job: str, name: str, stored: str) -> str:
    """Reverse `seal_note`; return UNREADABLE_NOTE if the codecs cannot.

    Raises:
        StorageUnavailable: see Codec.
    """
    try:
        return stored if codecs is None else str(codecs.decode(job, _describe(name), stored))
    except Undecodable:
        return UNREADABLE_NOTE


def check_result_kept(codecs: Codecs | None, outcome: JobOutcome, plain: object) -> None:
    """Raise RefusedValue if a decoded result is only the text that replaces a refused one."""
    if outcome._type_note and isinstance(plain, str):
        note = unseal_note(codecs, outcome.name, RESULT_NOTE, outcome._type_note)
        if refusal := read_refusal(note, plain):
            raise RefusedValue(refusal)


def unseal_note_headers(
    codecs: Codecs | None, job: str, headers: Mapping[str, str]
) -> dict[str, str]:
    """Return headers with their notes decoded, so that two definitions can be compared."""
    return {
        name: unseal_note(codecs, job, name.removeprefix(NOTE_HEADER), text)
        if name.startswith(NOTE_HEADER)
        else text
        for name, text in headers.items()
    }


def read_argument_notes(codecs: Codecs | None, record: Job | JobOutcome | None) -> dict[str, str]:
    """Return the decoded notes of a stored job's arguments, for a copy of that job."""
    if record is None:
        return {}
    notes = type_notes_of(record) if isinstance(record, Job) else record._type_notes or {}
    return {name: unseal_note(codecs, record.name, name, note) for name, note in notes.items()}


def _describe(name: str) -> str:
    return f"the types of {name}"
