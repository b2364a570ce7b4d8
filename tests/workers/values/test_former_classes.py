"""Every name under which a release has stored one of coord's classes still finds that class."""

from pathlib import Path

from coord.workers.values.classes import find_class
from coord.workers.values.former_classes import present_name
from coord.workers.values.qualified_names import qualified_name

GOLDEN = Path(__file__).parents[2] / "golden" / "journal-class-names.txt"


def test_stored_names_lead_to_the_present_classes() -> None:
    for stored_name, name in map(str.split, GOLDEN.read_text().splitlines()):
        cls = find_class(stored_name)
        assert cls.__name__ == name
        # The table names the module, because a worker may not have imported it.
        assert qualified_name(cls) == present_name(stored_name)


def test_a_missing_class_of_an_application_is_not_taken_for_one_of_coord() -> None:
    assert find_class(f"{__name__}:StillFilling") is None
