"""An example of the previous release runs separately if its code has changed since."""

from tests.releases.released_examples import find_changed_examples


def test_changed_and_deleted_examples_are_chosen(tmp_path):
    released, current = tmp_path / "released", tmp_path / "current"
    released.mkdir()
    current.mkdir()
    for name in ("changed", "deleted", "reworded"):
        (released / f"{name}.py").write_text("run(1)")
    (current / "changed.py").write_text("run(2)")
    (current / "reworded.py").write_text('"""A docstring."""\nrun(1)  # a comment')
    chosen = find_changed_examples("*.py", released, current)
    assert [path.stem for path in chosen] == ["changed", "deleted"]
