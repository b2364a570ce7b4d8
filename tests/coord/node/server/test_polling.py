"""The loop polls only while the steps follow each other closely."""

from coord.node.server.polling import Polling


def polled(gaps_ms: list[float]) -> list[bool]:
    """Return whether the loop polls after each step, given the time before each."""
    polling, now_ms, found = Polling(), 1_000.0, []
    for gap_ms in gaps_ms:
        began_ms, now_ms = now_ms + gap_ms, now_ms + gap_ms + 2.0
        polling.note_step(began_ms, now_ms)
        assert polling.until_ms in (0.0, now_ms + 1.0)
        found.append(polling.until_ms > 0)
    return found


def test_a_client_that_writes_again_at_once_is_polled_for_despite_a_pause() -> None:
    assert all(polled([0.3] * 100 + [500.0] + [0.3] * 100)[25:])


def test_jobs_that_arrive_one_by_one_are_not_polled_for() -> None:
    assert not any(polled([5.0, 0.3] * 100))


def test_polling_ends_soon_after_the_load_and_begins_again_with_it() -> None:
    found = polled([0.3] * 100 + [5.0] * 100 + [0.3] * 100)
    assert not any(found[105:200])
    assert all(found[225:])
