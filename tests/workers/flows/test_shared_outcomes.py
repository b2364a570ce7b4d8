"""A durable function gets the outcome of a shared job, however late it reads it."""

import pytest

from coord.workers import App, Flow, Kit, NoRetry, Unique

LEFTOVERS = ("coord/awaited/", "coord/group/@flow")


class Index:
    def __init__(self, policy):
        self.app = app = App()
        self.is_broken = False
        self.runs = 0

        @app.job(delay=5, result_ttl=60, unique=Unique(policy=policy))
        def rebuild() -> int:
            if self.is_broken:
                raise NoRetry
            self.runs += 1
            return self.runs

        @app.job
        def sync(flow: Flow, priority: int) -> int:
            handle = rebuild.options(priority=priority).enqueue()
            flow.sleep(days=3)
            return handle.result()

        self.rebuild = rebuild
        self.sync = sync


def count_keys(kit, *prefixes):
    return sum(len(kit.client.get(prefix, prefix=True).kvs) for prefix in prefixes)


@pytest.mark.parametrize("policy", ["keep", "debounce"])
@pytest.mark.parametrize("is_program_first", [False, True])
def test_each_function_reads_the_result_after_it_has_expired(policy, is_program_first):
    index = Index(policy)
    with Kit(index.app) as kit:
        if is_program_first:
            index.rebuild.enqueue()
        handles = [index.sync.enqueue(priority) for priority in (4, 4, 9)]
        kit.advance(days=3, minutes=1)
        assert [handle.status().state.value for handle in handles] == ["done"] * 3
        assert [handle.result() for handle in handles] == [1] * 3
        assert not count_keys(kit, *LEFTOVERS)


def test_the_result_of_a_dead_job_s_retry_is_kept():
    index = Index("keep")
    index.is_broken = True
    with Kit(index.app, check_failures=False) as kit:
        shared = index.rebuild.enqueue()
        handle = index.sync.enqueue(4)
        kit.advance(minutes=1)
        index.is_broken = False
        index.app.jobs.replay(shared.id)
        kit.advance(days=3)
        assert handle.status().state.value == "done"
        assert handle.result() == 1


def test_nothing_is_kept_for_a_function_that_has_ended():
    index = Index("keep")
    with Kit(index.app) as kit:
        index.rebuild.enqueue()
        handle = index.sync.enqueue(4)
        kit.run()
        handle.cancel()
        kit.advance(minutes=1)
        assert index.runs == 1
        assert not count_keys(kit, *LEFTOVERS)


def test_a_loop_forgets_the_copies_of_its_finished_rounds():
    index = Index("keep")

    @index.app.job
    def poll(flow: Flow) -> None:
        def one_round(flow: Flow, count: int) -> int:
            index.rebuild.enqueue()
            flow.sleep(60)
            return count + 1

        flow.repeat(one_round, 0)

    with Kit(index.app, check_flows=False) as kit:
        index.rebuild.enqueue()
        poll.enqueue()
        for _ in range(2):
            kit.advance(seconds=59)
            index.rebuild.enqueue()
        kit.advance(seconds=30)
        assert index.runs == 3
        assert count_keys(kit, *LEFTOVERS) == 1
