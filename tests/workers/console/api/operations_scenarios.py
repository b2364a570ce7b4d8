"""Scenarios for workers, problems and builds."""

import os
import socket

import msgspec

from coord.recipes import Build
from coord.workers.builds import actions
from coord.workers.worker_registry import WorkerEntry
from tests.workers.console.api.queue_scenarios import enqueue
from tests.workers.console.api.scenario import Case, scenario
from tests.workers.console.served import bury


def end_a_worker(browser, command, pid, shows):
    jobs = browser.jobs
    entry = WorkerEntry("w1", socket.gethostname(), pid, "0.13.0", ("mail",), 1)
    browser.call(lambda: jobs.client.put(jobs.places.workers + b"w1", msgspec.json.encode(entry)))

    def commands():
        return [
            kv.value for kv in browser.call(lambda: jobs.client.get(jobs.places.order("w1"))).kvs
        ]

    return Case(
        path=f"/workers/w1/{command}",
        shows=(shows,),
        is_done=lambda: commands() == [command.encode()],
        meanwhile=None,
        only_stops=True,
    )


@scenario("drain_worker")
def drain_a_worker(browser):
    yield end_a_worker(browser, "drain", os.getpid(), "No job is interrupted")


@scenario("stop_worker")
def stop_the_worker_of_coord_dev(browser):
    yield end_a_worker(browser, "stop", os.getppid(), "This console ends too")


def change_a_problem(browser, action):
    def find_problem():
        return next(each for each in browser.get("/api/v1/problems") if each["problem"] == "dead")

    enqueue(browser)
    browser.call(lambda: bury(browser.jobs, "down"))
    problem = find_problem()
    body = {"problems": [{name: problem[name] for name in ("about", "problem", "extent", "scope")}]}
    if action == "withdraw":
        browser.post("/api/v1/problems/acknowledge", **body)
    return Case(
        path=f"/problems/{action}",
        body=body,
        shows=("queue mail", "acknowledged"),
        is_done=lambda: bool(find_problem()["acknowledged_by"]) == (action == "acknowledge"),
        meanwhile=None,
    )


@scenario("acknowledge_problems")
def acknowledge_a_problem(browser):
    yield change_a_problem(browser, "acknowledge")


@scenario("withdraw_acknowledgements")
def withdraw_an_acknowledgement(browser):
    yield change_a_problem(browser, "withdraw")


def next_to_space(browser, name):
    return f"{browser.space.removesuffix('/')}-{name}"


def publish(browser, *texts):
    """Publish versions of a build, and return the build."""
    build = Build(browser.jobs.client, next_to_space(browser, "index/"))

    async def work():
        for text in texts:
            await build.take_part(None, lambda _, text=text: text, after=await build.revision())

    browser.call(work)
    return build


def find_build(browser):
    async def read():
        report = await actions.find_build(browser.jobs, next_to_space(browser, "index/"))
        return await actions.describe_build(browser.jobs, report)

    return browser.call(read)


@scenario("rebuild")
def rebuild(browser):
    publish(browser, "good")
    yield Case(
        path="/builds/rebuild",
        body={"name": next_to_space(browser, "index/")},
        shows=("a new version",),
        is_done=lambda: find_build(browser)["state"] != "current",
        meanwhile=None,
    )


@scenario("roll_back_build")
def roll_a_build_back(browser):
    publish(browser, "good", "bad")
    yield Case(
        path="/builds/rollback",
        body={"name": next_to_space(browser, "index/"), "to": 1},
        shows=("version 2", "the data of version 1"),
        is_done=lambda: any(each["rollback_to"] == 1 for each in find_build(browser)["versions"]),
        meanwhile=lambda: publish(browser, "fixed"),
    )


@scenario("delete_build")
def delete_a_build(browser):
    name = "index:customer=a%2Fb"
    key = browser.jobs.places.build(name) + b"result"

    def publish_version():
        browser.call(lambda: browser.jobs.client.put(key, "data"))

    publish_version()
    yield Case(
        path="/builds/delete",
        body={"name": name},
        shows=("version 1", "Servers stop using it"),
        is_done=lambda: not browser.call(lambda: browser.jobs.client.get(key)).kvs,
        meanwhile=publish_version,
    )
