"""`flow.patch` changes only what a job has not done yet."""

import pytest

from coord.workers import State

MONTHS = """
for month in range(4):
    flow.wait('go')
    {}
    flow.step(did, f'bill {{month}}')
"""
OLD = MONTHS.format("pass")
PATCHED = MONTHS.format("if flow.patch('fee'): flow.step(did, f'fee {month}')")
DEPRECATED = MONTHS.format("flow.deprecate_patch('fee'); flow.step(did, f'fee {month}')")
CLEANED = MONTHS.format("flow.step(did, f'fee {month}')")


def bill_a_month_with_each(releases, *bodies):
    for body in bodies:
        releases.deploy(body)
        releases.go()


def test_a_patch_in_a_loop_applies_only_to_future_iterations(releases):
    bill_a_month_with_each(releases, OLD, OLD, PATCHED, PATCHED)
    assert releases.effects == ["bill 0", "bill 1", "fee 2", "bill 2", "fee 3", "bill 3"]
    assert releases.state is State.DONE


def test_a_rollback_suspends_only_a_job_that_took_the_new_branch(releases):
    bill_a_month_with_each(releases, OLD)
    releases.deploy(PATCHED)
    bill_a_month_with_each(releases, OLD, PATCHED, OLD)
    assert 'has taken the new branch of `flow.patch("fee")`' in releases.suspension
    assert releases.effects == ["bill 0", "bill 1", "fee 2", "bill 2"]
    releases.deploy(PATCHED)
    assert (releases.state, releases.effects[4:]) == (State.DONE, ["fee 3", "bill 3"])


def test_a_new_branch_that_breaks_before_its_first_call_can_be_rolled_back(releases):
    bill_a_month_with_each(releases, MONTHS.format("if flow.patch('fee'): misspelled"))
    assert "NameError" in releases.suspension
    releases.deploy(OLD)
    bill_a_month_with_each(releases, PATCHED)
    assert releases.effects == ["bill 0", "fee 1", "bill 1"]


def test_a_second_patch_withdraws_the_first(releases):
    withdrawn = PATCHED.replace("flow.patch('fee')", "flow.patch('fee') and not flow.patch('free')")
    bill_a_month_with_each(releases, OLD, PATCHED, withdrawn, withdrawn)
    assert releases.effects == ["bill 0", "fee 1", "bill 1", "bill 2", "bill 3"]


def test_a_patch_is_deleted_in_two_releases(releases):
    bill_a_month_with_each(releases, PATCHED, CLEANED)
    assert releases.suspension
    bill_a_month_with_each(releases, DEPRECATED, CLEANED)
    assert (releases.state, len(releases.effects)) == (State.DONE, 8)


def test_the_old_branch_cannot_be_deleted_while_a_job_needs_it(releases):
    bill_a_month_with_each(releases, OLD, DEPRECATED)
    assert 'Keep `if flow.patch("fee"):`' in releases.suspension
    assert releases.effects == ["bill 0"]


def test_a_job_of_the_cleaned_code_can_be_accepted_after_a_rollback(releases):
    bill_a_month_with_each(releases, CLEANED, CLEANED, DEPRECATED)
    releases.resolve("same")
    releases.go()
    assert (releases.state, len(releases.effects)) == (State.DONE, 8)


def test_a_parallel_branch_that_has_ended_is_not_extended(releases):
    body = """
    async def tool(name):
        if name == 'slow': await flow.wait('go')
        await flow.step(did, name)
        {}
    await asyncio.gather(tool('fast'), tool('slow'))
    """
    releases.deploy(body.format("pass"))
    releases.deploy(body.format("if flow.patch('log'): await flow.step(did, f'log {name}')"))
    releases.go()
    assert releases.effects == ["fast", "slow", "log slow"]


def test_a_patch_applies_to_a_job_that_stopped_directly_before_it(releases):
    releases.deploy("flow.step(did, 'a'); misspelled")
    releases.deploy("flow.step(did, 'a')\nif flow.patch('b'): flow.step(did, 'b')")
    assert releases.effects == ["a", "b"]


def test_a_reworded_prompt_is_used_for_the_next_turn(releases):
    agent = "for turn in range(2):\n    flow.step(did, {})\n    flow.wait('go')"
    releases.deploy(agent.format("'old'"))
    releases.deploy(agent.format("'new'"))
    assert releases.suspension.endswith('`NEW if flow.patch("NAME") else OLD`')
    assert "resolve" not in releases.suspension
    bill_a_month_with_each(releases, agent.format("'new' if flow.patch('prompt') else 'old'"))
    assert releases.effects == ["old", "new"]


def test_a_retry_need_not_pass_the_patch_in_an_error_handler_again(releases):
    body = """
    try: flow.step(pay)
    except StepFailed:
        if flow.patch('alert'): flow.step(did, 'alert')
        raise
    """
    releases.deploy(body, "def pay(): refuse()")
    releases.deploy(body, "def pay(): did('paid')")
    releases.app.jobs.replay(releases.handle.id)
    releases.kit.run()
    assert (releases.state, releases.effects) == (State.DONE, ["alert", "paid"])


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("flow.patch('a/b')", "a/b"),
        ("flow.step(flow.patch, 'fee')", "not in a step"),
    ],
)
def test_a_misused_patch_is_rejected(releases, call, error):
    releases.deploy(call, max_attempts=1)
    assert error in releases.handle.wait().cause


def test_the_kit_accepts_a_patched_function(shop, kit):
    async def body(flow):
        return flow.patch("fee")

    assert shop.durable(body).enqueue().result() is True


def test_a_patch_in_the_handler_of_a_cancellation_applies(releases):
    releases.deploy("""
        try: await asyncio.gather(flow.wait('a'), flow.wait('b'))
        except Cancelled: await flow.step(did, flow.patch('notice'))
    """)
    releases.handle.cancel()
    releases.kit.run()
    assert releases.effects == [True]
