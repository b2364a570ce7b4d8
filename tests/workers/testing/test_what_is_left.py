"""What the store still holds when jobs have ended and their time is over: what people have set."""

from coord.workers import App, Limit, NoRetry, Pipeline, Stage, State, Unique, listed
from coord.workers.testing.kit import Kit


def everything(kit: Kit) -> list[str]:
    return [kv.key.decode() for kv in kit.client.get("", prefix=True, keys_only=True).kvs]


def test_nothing_is_left_of_jobs_that_ended_long_ago_but_rules_and_the_dead() -> None:
    app = App()

    @app.job(queue="mail")
    def work(number: int) -> int:
        if number < 0:
            raise NoRetry("it cannot be")
        return number

    with Kit(app) as kit:
        kit.limits.set("few", Limit(concurrency=2, rate=5))
        work.enqueue(1)
        work.options(group="kept").enqueue(1)
        work.options(group="unkept", result_ttl=0).enqueue(1)
        work.options(group="cancelled", delay=60).enqueue(1).cancel()
        work.options(group="broken").enqueue(-1)
        work.options(unique=Unique(key="{number}", window_ms=60_000)).enqueue(1)
        work.options(delay=1, expires_after=5).enqueue(1)
        work.options(limits=("few",)).enqueue(1)
        kit.pipelines.start(Pipeline("nightly", (Stage("only", listed(work.call(1))),)))
        kit.run()
        kept = everything(kit)
        assert sum(key.startswith("coord/group/") for key in kept) == 7  # one is by its error
        kit.advance(days=60)
        assert {key.split("/")[1] for key in everything(kit)} == {
            "application",
            "feature",
            "group",
            "limit",
            "queue",
            "statistics",  # the last success of the function
        }
        app.jobs.purge("mail", State.DEAD)
        kit.advance(days=60)  # for the record of the purge
        own = [f"coord/limit/few/{part}" for part in ("bucket", "rule", "spent/")]
        own.append("coord/statistics/.last/done/work")
        assert everything(kit)[1:] == [
            "coord/feature/@ended/~by-tag",
            "coord/feature/@recording",
            *own,
        ]
