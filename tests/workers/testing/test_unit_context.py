"""A job function with a context can be called directly."""

from coord.workers import App, Context, make_context


def test_a_function_reports_progress_and_continues_from_a_checkpoint():
    @App().job
    def count(ctx: Context, end: int) -> list[int]:
        numbers = list(range(ctx.position or 0, end))
        for number in numbers:
            ctx.progress(number + 1, end)
            ctx.checkpoint(number + 1)
        ctx.spawn(count.call(0))
        return numbers if not ctx.cancelled and len(ctx.key) == 32 else []

    ctx = make_context(attempt=5, position=1)
    assert (count(ctx, 3), ctx.position, ctx.is_last_attempt) == ([1, 2], 3, True)
    assert count(make_context(), 2) == [0, 1]
