"""A stage loses no spawn whose unique key other values have given too."""

import pytest

from coord.errors import Misuse
from coord.workers import App, BadArguments, Context, Kit, Pipeline, Stage, Unique, listed

POLICIES = ["reject", "keep", "replace", "debounce"]


def spawned(policy, *parents, stage="pairs"):
    """Let one parent after the other spawn; return the numbers that ran, and the errors."""
    app, ran, errors = App(), [], list[Misuse]()

    @app.job
    def pair(a: str, b: str, n: int) -> None:
        ran.append(n)

    @app.job
    def parent(ctx: Context, at: int) -> None:
        if at + 1 < len(parents):
            ctx.spawn(parent.call(at + 1))
        for key, *args in parents[at]:
            try:
                ctx.spawn(pair.options(unique=Unique(key=key, policy=policy)).call(*args), stage)
            except Misuse as error:
                errors.append(error)

    first = Stage("first", jobs=listed(parent.call(0)), feeds=("pairs",))
    with Kit(app) as kit:
        app.pipelines.start(Pipeline("p", (first, Stage("pairs", after=("first",)))))
        kit.run()
    return sorted(ran), errors


@pytest.mark.parametrize("policy", POLICIES)
def test_each_set_of_values_gets_one_job(policy):
    values = [("a-b", "c"), ("a", "b-c")] * 2
    parents = [[("{a}-{b}", *each, n)] for n, each in enumerate(values)]
    assert spawned(policy, *parents) == ([0, 1] if policy in POLICIES[:2] else [2, 3], [])


@pytest.mark.parametrize("policy", POLICIES)
def test_one_job_that_spawns_both_is_refused(policy):
    ran, (error,) = spawned(policy, [("{a}-{b}", "a-b", "c", 0), ("{a}-{b}", "a", "b-c", 1)])
    assert ran == [0]
    assert isinstance(error, BadArguments)


@pytest.mark.parametrize("policy", ["keep", "replace"])
@pytest.mark.parametrize("keys", [("{a}-{b}", "a-b-c"), ("a-b-c", "{a}-{b}")])
def test_a_call_without_a_digest_as_of_an_older_release_shares_the_job(policy, keys):
    parents = [[(key, "a-b", "c", n)] for n, key in enumerate(keys)]
    assert spawned(policy, *parents) == ([0 if policy == "keep" else 1], [])


@pytest.mark.parametrize("stage", ["", "pairs"])
def test_digests_take_nothing_from_what_a_job_may_spawn(stage):
    plain, doubtful = (
        spawned("replace", [("{a}-{b}", a * 50, str(n), n) for n in range(900)], stage=stage)[0]
        for a in ("xx", "x-")
    )
    assert plain == doubtful == list(range(900))
