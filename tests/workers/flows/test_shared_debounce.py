"""Callers that share a debounced job all get the outcome of a run that starts after their call."""

import random

import pytest

from coord.workers import App, Context, Flow, Kit, NoRetry, State, Unique
from tests.tiers import sampled

HISTORIES_PER_CASE = 10


class Index:
    """An index whose rebuild returns how many requests were made before it started."""

    def __init__(self):
        self.app = app = App()
        self.requests = 0
        self.failures_left = 0
        self.during_rebuild = lambda: None
        self.last_rebuilt = 0

        @app.job(queue="index", delay=5, unique=Unique(policy="debounce", max_wait=60))
        def rebuild() -> int:
            requests = self.requests
            self.during_rebuild()
            if self.failures_left:
                self.failures_left -= 1
                raise ConnectionError
            self.last_rebuilt = requests
            return requests

        @app.job
        def sync(flow: Flow, priority: int, pause_s: int) -> tuple[int, int]:
            number = flow.step(self.count_request)
            handle = rebuild.options(priority=priority).enqueue()
            flow.sleep(pause_s)
            return number, handle.result()

        @app.job
        def upload(ctx: Context) -> int:
            ctx.spawn(rebuild.call())
            return self.count_request()

        self.rebuild = rebuild
        self.sync = sync
        self.upload = upload

    def count_request(self) -> int:
        self.requests += 1
        return self.requests


def check_history(seed):
    rng = random.Random(seed)
    index = Index()
    app = index.app
    workflows, programs, uploads, cancelled = [], [], [], set()

    def request_directly():
        handle = index.rebuild.options(priority=rng.choice([4, 4, 9])).enqueue()
        programs.append((index.count_request(), handle))

    def start_workflow():
        workflows.append(index.sync.enqueue(rng.choice([4, 4, 9]), rng.choice([0, 0, 20])))

    def cancel_workflow():
        if workflows:
            handle = rng.choice(workflows)
            cancelled.add(handle.id)
            handle.cancel()

    def fail_after_a_request():
        def request_once():
            index.during_rebuild = lambda: None
            request_directly()

        index.during_rebuild = request_once
        index.failures_left = 1

    actions = {
        start_workflow: 6,
        cancel_workflow: 3,
        request_directly: 1,
        fail_after_a_request: 1,
        lambda: uploads.append(index.upload.enqueue()): 1,
        lambda: app.jobs.pause("index"): 1,
        lambda: app.jobs.resume("index"): 1,
    }
    with Kit(app, check_flows=False, check_failures=False) as kit:
        for action in rng.choices(list(actions), list(actions.values()), k=10):
            action()
            if rng.random() < 0.7:
                kit.advance(seconds=rng.choice([0, 1, 6]))
        app.jobs.resume("index")
        kit.advance(minutes=3)
        for handle in workflows:
            state = handle.status().state
            if state is not State.CANCELLED or handle.id not in cancelled:
                assert state is State.DONE, (seed, handle.status())
                number, rebuilt = handle.result()
                assert rebuilt >= number, seed
        assert all(handle.result() >= number for number, handle in programs), seed
        assert all(index.last_rebuilt >= handle.result() for handle in uploads), seed
        for prefix in ("unique/", "limit/", "spawn/", "group/@flow", "awaited/"):
            assert not kit.client.get(f"coord/{prefix}", prefix=True).kvs, (seed, prefix)


@pytest.mark.parametrize("case", sampled(range(100)))
def test_each_request_that_is_not_cancelled_is_followed_by_a_run(case):
    for number in range(HISTORIES_PER_CASE):
        check_history(case * HISTORIES_PER_CASE + number)


def test_a_hundred_workflows_share_one_run():
    index = Index()
    with Kit(index.app, check_flows=False) as kit:
        handles = [index.sync.enqueue(4, 0) for _ in range(100)]
        kit.advance(minutes=1)
        assert [handle.result()[1] for handle in handles] == [100] * 100
        assert len(kit.jobs("index")) == 1


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_a_shared_job_is_cancelled_only_with_its_last_workflow(order):
    index = Index()
    with Kit(index.app, check_flows=False) as kit:
        workflows = [index.sync.enqueue(priority, 0) for priority in (4, 9)]
        kit.run()
        job = index.rebuild.find()
        for number, state in zip(order, (State.LATER, State.CANCELLED), strict=True):
            workflows[number].cancel()
            kit.run()
            assert job.status().state is state


def test_the_deliberate_failure_of_a_shared_job_undoes_each_workflow():
    app = App()
    undone = []

    def release(number: int) -> None:
        undone.append(number)

    @app.job(delay=5, unique=Unique(policy="debounce", max_wait=60))
    def rebuild() -> None:
        raise NoRetry

    @app.job
    def sync(flow: Flow, number: int) -> None:
        flow.undo(release, number)
        rebuild.enqueue().result()

    with Kit(app, check_failures=False) as kit:
        handles = [sync.enqueue(number) for number in range(2)]
        kit.advance(minutes=1)
        assert [handle.status().state for handle in handles] == [State.DEAD] * 2
        assert sorted(undone) == [0, 1]
