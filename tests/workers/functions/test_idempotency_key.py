"""`ctx.key` is the same in all attempts of a job, and differs between jobs."""

from dataclasses import dataclass

import pytest

from coord.errors import Misuse
from coord.workers import App, Context, Kit


def test_the_key_survives_retries_a_move_and_a_manual_retry() -> None:
    app = App()
    keys = []

    @app.job(max_attempts=2)
    def charge(ctx: Context) -> None:
        keys.append(ctx.key)
        if len(keys) < 3:
            raise OSError("the bank is down")

    with Kit(app) as kit:
        handle = charge.enqueue()
        kit.run()
        app.jobs.move(handle.id, priority=9)
        kit.advance("1m")
        app.jobs.replay(handle.status().id)
        handle.result()
    assert keys == [keys[0]] * 3


def test_jobs_with_the_same_id_or_the_same_time_have_different_keys() -> None:
    app = App()
    ids_by_key = {}

    @app.job
    def charge(ctx: Context) -> None:
        ids_by_key[ctx.key] = ctx.id

    for start in ("2030-01-01T00:00:00.000Z", "2030-01-01T00:00:00.001Z"):
        with Kit(app, start=start) as kit:
            app.enqueue_many([charge.call(), charge.call()])
            kit.run()
    assert (len(ids_by_key), len(set(ids_by_key.values()))) == (4, 2)


@dataclass
class Mail:
    ctx: Context


def test_only_the_items_of_a_batch_have_keys() -> None:
    app = App()

    @app.batch(Mail, size=2, wait="1s")
    def send(ctx: Context, mails: list[Mail]) -> list[str]:
        with pytest.raises(Misuse, match="belongs to one job"):
            _ = ctx.key
        return [mail.ctx.key for mail in mails]

    with Kit(app):
        first, second = app.enqueue_many([send.call(), send.call()])
        assert first.result() != second.result()
