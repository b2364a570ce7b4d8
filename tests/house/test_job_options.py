"""Every list of job options follows from their table."""

import inspect
import re

import pytest

from coord.aliases import alias_of
from coord.workers.jobs.calls.options import OPTIONS, STORED, JobOptions
from coord.workers.jobs.job import Job
from coord.workers.pipelines.spec import JobTemplate
from tests.house.blocking_types import ROOT
from tests.house.derived_spellings import derived_files, spellings, typed_dict

TYPES = ROOT / "workers" / "jobs" / "calls" / "option_types.py"
PAGE = ROOT / "docs" / "jobs" / "jobs.md"


def types_text() -> str:
    kinds = inspect.signature(JobOptions).parameters
    lines = [
        next(spellings(name, inspect.formatannotation(kinds[name].annotation))) for name in OPTIONS
    ]
    purpose = "Job options for type checkers; written by `make api` from `options.py`."
    about = "The options of a job, all of them optional; see JobOptions."
    return typed_dict(TYPES, purpose, "OptionChanges", about, lines)


def page_text() -> str:
    rows = "".join(
        f"| `{alias_of(name) or name}` | {row.default} | {row.help} |\n"
        for name, row in OPTIONS.items()
    )
    table = f"\n\n| option | default | meaning |\n|---|---|---|\n{rows}\n"
    return re.sub(r"(?s)(?<=make api -->).*?(?=<!-- end)", table, PAGE.read_text())


def test_the_types_and_the_docs_are_those_of_the_table() -> None:
    assert TYPES.read_text() == types_text(), "run `make api`"
    assert PAGE.read_text() == page_text(), "run `make api`"
    for path, text in derived_files().items():
        assert path.read_text() == text, "run `make api`"


@pytest.mark.parametrize("name", STORED)
def test_both_stored_forms_have_an_option_with_its_default(name: str) -> None:
    options = JobOptions().changed({"max_attempts": 5})  # absent fields keep their first meaning
    assert getattr(Job("f"), name) == getattr(JobTemplate("f"), name) == getattr(options, name)


def test_a_pipeline_stores_nothing_but_options() -> None:
    assert set(JobTemplate.__struct_fields__) - set(OPTIONS) == {"name", "args"}


def write_options() -> None:
    TYPES.write_text(types_text())
    for path, text in derived_files().items():
        path.write_text(text)
    PAGE.write_text(page_text())
