"""An editor explains the common calls. It reads the source, so both variants need the text."""

import inspect

import pytest

from coord.aliases import alias_of
from coord.workers import App, AsyncJobHandle, JobHandle, JobType, Outbox, Pending
from coord.workers.jobs.calls.options import OPTIONS

PAIRS = [
    (getattr(JobHandle, name), method)
    for name, method in vars(AsyncJobHandle).items()
    if not name.startswith("_")
] + [
    (getattr(owner, name), getattr(owner, f"{name}_async"))
    for owner in (App, JobType, Outbox, Pending)
    for name in dir(owner)
    if hasattr(owner, f"{name}_async") and name not in ("applying", "create_table")
    if not name.startswith("_")
]


@pytest.mark.parametrize(("blocking", "awaitable"), PAIRS)
def test_a_blocking_method_has_the_text_of_its_coroutine(
    blocking: object, awaitable: object
) -> None:
    assert str(inspect.getdoc(blocking)).startswith(inspect.getdoc(awaitable) or "no docstring")


def test_the_decorator_names_every_option() -> None:
    names = [alias_of(name) or name for name in OPTIONS]
    assert [name for name in names if f"`{name}`" not in str(App.job.__doc__)] == []


def test_the_decorator_and_options_describe_the_common_options_alike() -> None:
    _, _, rest = str(JobType.options.__doc__).partition("Common options")
    listed = rest.partition("Raises:")[0].strip()
    assert "max_attempts" in listed
    assert listed in str(App.job.__doc__)
