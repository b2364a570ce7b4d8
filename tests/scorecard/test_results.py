"""The recorded results are complete, and the scorecard notices when a program gets worse."""

from attrs import evolve

from tests.scorecard.cells import CELLS, GROUPS, find_regressions, read_results, select_cells
from tests.scorecard.judge import Judge, Score
from tests.scorecard.play import play
from tests.scorecard.programs import PROGRAMS
from tests.scorecard.situations import SITUATIONS


def test_each_cell_is_recorded_and_tested():
    assert list(read_results()) == CELLS
    assert sorted([*select_cells(group) for group in GROUPS]) == sorted(CELLS)


def test_every_program_works_without_trouble():
    calm = {cell: score for cell, score in read_results().items() if cell.endswith("/calm")}
    assert calm == dict.fromkeys(calm, Score())


def test_a_program_that_gives_up_in_an_outage_is_a_regression():
    def declare(world):
        @world.app.job(max_attempts=2)
        def send(item: str) -> None:
            world.call(item)

        return lambda tick: [send.enqueue(item) for item in world.new_items(tick, 2)]

    world = play(evolve(PROGRAMS["plain_jobs"], declare=declare), SITUATIONS["4m"])
    assert find_regressions(read_results()["plain_jobs/4m"], Judge(world).score()) == [
        "breaks I2: 0.0 is missing",
        "missing rises from 0 to 2",
    ]
