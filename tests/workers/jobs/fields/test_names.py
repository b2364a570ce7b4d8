"""Names that users may give."""

import pytest

from coord.errors import Misuse
from coord.workers.jobs.fields.names import NAME_CHARS_MAX, check_name


@pytest.mark.parametrize("name", ["a", "mail-1", "tenant.acme@eu_2", "x" * NAME_CHARS_MAX])
def test_a_name_may_be_letters_digits_and_a_few_signs(name: str) -> None:
    assert check_name("queue", name) == name


@pytest.mark.parametrize("name", ["", "a b", "a/b", "a:b", "a\n", "ü", "x" * (NAME_CHARS_MAX + 1)])
def test_any_other_name_is_refused_by_what_it_is_the_name_of(name: str) -> None:
    with pytest.raises(Misuse, match="queue"):
        check_name("queue", name)
