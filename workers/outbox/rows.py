"""The table of an outbox: its statements, and a job as the text of a row."""

import base64
import json
import re

import msgspec
from attrs import field, frozen

from coord.errors import ErrorCode, Misuse
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.job import decode_job, encode_job
from coord.workers.jobs.new_job import NewJob, WhenTaken

TABLE = "coord_outbox"
_NAME = re.compile(r"([A-Za-z_]\w{0,50}\.)?[A-Za-z_]\w{0,50}", re.ASCII)


def _checked(name: str) -> str:
    if not _NAME.fullmatch(name):  # it becomes part of statements
        detail = f"table {name!r:.100}: letters, digits and _, perhaps after a schema and a dot"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return name


@frozen
class Table:
    """The statements for one table, with ? for their parameters.

    Rows are not read "after the last one": neither numbers nor times follow the order of commits.
    """

    name: str = field(default=TABLE, converter=_checked)

    def create(self, dialect: str) -> list[str]:
        """Return the statements that create the table, unless it exists."""
        schema, dot, table = self.name.rpartition(".")
        columns = (
            "id VARCHAR(32) PRIMARY KEY, created_us BIGINT NOT NULL,"
            f" job {'MEDIUMTEXT' if dialect == 'mysql' else 'TEXT'} NOT NULL,"
            " retry_us BIGINT NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, error TEXT"
        )
        start, index = f"CREATE TABLE IF NOT EXISTS {self.name}", f"{table}_created"
        if dialect == "mysql":
            return [f"{start} ({columns}, INDEX {index} (created_us)) ENGINE=InnoDB"]
        on = (
            f"{schema}{dot}{index} ON {table}" if dialect == "sqlite" else f"{index} ON {self.name}"
        )
        return [f"{start} ({columns})", f"CREATE INDEX IF NOT EXISTS {on} (created_us)"]

    @property
    def insert(self) -> str:
        """Takes id, time and job."""
        return f"INSERT INTO {self.name} (id, created_us, job) VALUES (?, ?, ?)"

    def take(self, dialect: str, limit: int) -> str:
        """Return the statement that locks the oldest rows, with their sizes; it takes the time."""
        due = f"FROM {self.name} WHERE retry_us <= ? ORDER BY created_us LIMIT {limit}"
        locking = "" if dialect == "sqlite" else " FOR UPDATE SKIP LOCKED"
        return f"SELECT id, LENGTH(job) {due}{locking}"

    def read(self, count: int) -> str:
        """Return the statement that reads rows in order; it takes their ids."""
        return f"SELECT id, job FROM {self.name} WHERE id IN ({_marks(count)}) ORDER BY created_us"

    def delete(self, count: int) -> str:
        """Return the statement that deletes rows; it takes their ids."""
        return f"DELETE FROM {self.name} WHERE id IN ({_marks(count)})"

    @property
    def set_aside(self) -> str:
        """Takes the time of the next attempt, the reason and the id."""
        changes = "attempts = attempts + 1, retry_us = ?, error = ?"
        return f"UPDATE {self.name} SET {changes} WHERE id = ?"

    @property
    def summary(self) -> str:
        """Returns the number of rows and the time of the oldest, for each reason."""
        return f"SELECT error, COUNT(*), MIN(created_us) FROM {self.name} GROUP BY error"


def _marks(count: int) -> str:
    return ", ".join("?" * count)


class _Row(msgspec.Struct, frozen=True, omit_defaults=True):
    """`job` is the stored job if that is JSON; otherwise, `packed` has it."""

    queue: str
    priority: int
    when_taken: WhenTaken
    wait_max_ms: int = 0
    job: str = ""
    packed: str = ""


def encode_row(new: NewJob) -> str:
    """Return a job as JSON in ASCII, which a database of any character set keeps as it is."""
    value = encode_job(new.job)
    job, packed = (value, b"") if value[:1] == b"{" else (b"", base64.b64encode(value))
    row = _Row(
        new.queue, new.priority, new.when_taken, new.wait_max_ms, job.decode(), packed.decode()
    )
    return json.dumps(msgspec.to_builtins(row), separators=(",", ":"))


def decode_row(text: str) -> NewJob | None:
    """Return the job of a row; None if it has none."""
    try:
        row = msgspec.json.decode(text, type=_Row)
        job = decode_job(row.job.encode() or base64.b64decode(row.packed))
    except (ValueError, TypeError, *UNREADABLE):
        return None
    if job is None:
        return None
    return NewJob(row.queue, job, row.priority, row.when_taken, row.wait_max_ms)
