"""Arrays of numpy and similar libraries are stored as lists."""

from dataclasses import dataclass
from typing import Any

from coord.workers import App, Kit


@dataclass
class Text:
    text: str


class Array:
    """What coord uses of an array."""

    def __init__(self, rows: list[Any], ndim: int) -> None:
        self.ndim, self.tolist = ndim, rows.copy


def test_a_job_returns_a_row_and_a_batch_function_its_matrix() -> None:
    app = App()

    @app.job
    def one() -> Any:
        return {"vector": Array([1.0, 2.0], 1)}

    @app.batch(Text, size=2, wait=1)
    def many(texts: list[Text]) -> Any:
        return Array([[len(each.text)] for each in texts], 2)

    with Kit(app):
        handles = [one.enqueue(), many.enqueue("a"), many.enqueue("bb")]
        assert [each.result() for each in handles] == [{"vector": [1.0, 2.0]}, [1], [2]]
