"""`coord elect`: what it refuses before it asks anybody. What it does, real processes show."""

from click.testing import CliRunner

from coord.cli.recipes.elect import elect


def test_an_office_without_a_name_is_refused() -> None:
    result = CliRunner().invoke(elect, ["", "v", "--", "true"])
    assert result.exit_code == 2
    assert "must not be empty" in result.stderr
