"""Uses `billing.py` as callers and operators do, and writes what they see to observations.json.

Run it in an empty folder, with the broker's URL in BILLING_BROKER. The arguments are options for
beat. An observation that fails is recorded as its error, so that it hides no other.
"""

import json
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

from celery import chord, group

from tests.celery import billing
from tests.celery.billing import PERIOD_S, add, app, charge, echo, hold, refuse, report, rpc
from tests.waiting import TIMEOUT_S, until

WORKER = "billing@test"
FAR = datetime(2100, 1, 1, tzinfo=UTC)
STATES = ("STARTED", "PROGRESS", "STARTED", "PENDING", "RECEIVED", "geprüft")
VARYING = {"date_done", "time_start", "worker_pid", "pid", "timestamp", "local_received", "clock"}
VARYING |= {"runtime", "utcoffset", "traceback"}
SETTLED_S = 0.9 * TIMEOUT_S
"""How long a wrong answer may last before it is recorded. Right answers are not waited for."""

seen = {}
programs = ExitStack()


def observe(name, look):
    started_s = time.monotonic()
    try:
        seen[name] = plain(look())
    except Exception as error:  # noqa: BLE001 - the comparison shows it
        seen[name] = f"OBSERVATION FAILED: {error!r}"
    sys.stdout.write(f"{time.monotonic() - started_s:5.1f} s  {name}\n")


def plain(value):
    """Return a value as JSON, with only the types of the fields that differ in each run."""
    if isinstance(value, dict):
        return {
            str(key): type(item).__name__ if key in VARYING else plain(item)
            for key, item in value.items()
        }
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    return value if isinstance(value, str | int | float | None) else repr(value)


def settled(look):
    """Return the first true answer, or else the last one.

    The pauses grow with the time waited, so that a slow machine does not get many more requests.
    """
    started_s = time.monotonic()
    while not (answer := look()) and (waited_s := time.monotonic() - started_s) < SETTLED_S:
        let_pass(0.05 + waited_s / 4)
    return answer


def let_pass(seconds):
    end_s = time.monotonic() + seconds
    until(lambda: time.monotonic() >= end_s, pause_s=seconds)


def start(module, *arguments):
    command = [sys.executable, "-m", "celery", "-A", f"tests.celery.{module}", *arguments]
    with open(f"{module}-{arguments[0]}.log", "ab") as log:
        process = subprocess.Popen([*command, "-l", "INFO"], stdout=log, stderr=log)
    programs.callback(stop, process)
    return process


def stop(process):
    process.terminate()
    process.wait()


def start_worker(*options):
    log = Path("billing-worker.log")
    log.unlink(missing_ok=True)
    worker = start("billing", "worker", "-n", WORKER, "-E", "--without-mingle", *options)
    until(lambda: "ready." in log.read_text(), log.read_text, pause_s=0.2)
    return worker


def inspect(command, *arguments):
    inspector = app.control.inspect([WORKER], timeout=TIMEOUT_S, limit=1)
    return getattr(inspector, command)(*arguments)[WORKER]


def reached(name):
    until(Path(f"{name}.reached").exists, name)


def release(name):
    Path(f"{name}.continue").touch()


def outcome(result):
    value = result.get(timeout=TIMEOUT_S, propagate=False)
    return result.state, value


def waiting(queue):
    with app.pool.acquire(block=True) as connection:
        return connection.default_channel.queue_declare(queue).message_count


class Monitor:
    """Receives events and keeps the state of tasks, as Flower does."""

    def __init__(self):
        self.state = app.events.State()
        self.events = defaultdict(list)
        self.is_connected = threading.Event()
        self._thread = threading.Thread(target=self._capture)
        self._thread.start()
        assert self.is_connected.wait(TIMEOUT_S)

    def close(self):
        self._receiver.should_stop = True
        self._thread.join()

    def _capture(self):
        with app.connection() as connection:
            self._receiver = receiver = app.events.Receiver(
                connection, handlers={"*": self._receive}
            )
            receiver.on_consume_ready = lambda *_, **__: self.is_connected.set()
            receiver.capture(wakeup=False)

    def _receive(self, event):
        self.events[event.get("uuid") or event["hostname"]].append(dict(event))
        self.state.event(event)

    def types(self, subject):
        return [event["type"] for event in self.events[subject]]

    def until_last(self, task_id, last):
        until(lambda: last in self.types(task_id), lambda: str(self.types(task_id)))
        return self.events[task_id]


# --- callers --------------------------------------------------------------------------------


def observe_results():
    values = [None, 0, "ü\0", 2**70, {"a": [1.5]}, b"\xff", Decimal("1.10"), UUID(int=1), FAR]
    observe("values", lambda: [outcome(echo.delay(value)) for value in values])
    observe("a large result", lambda: len(outcome(echo.delay("x" * 2_000_000))[1]))
    observe("retries", lambda: [outcome(charge.delay(refusals)) for refusals in (2, 3)])
    observe("an expired task", lambda: outcome(echo.apply_async(expires=-1)))
    observe("an unknown task", lambda: outcome(app.send_task("nobody.knows")))
    observe("an unknown ID", lambda: app.backend.get_task_meta("unknown"))
    observe("a chain", lambda: outcome((add.s(1, 2) | add.s(3) | add.s(4)).delay()))
    observe("a failed chain", lambda: outcome((add.s(1) | refuse.s() | add.s(4)).delay()))
    observe("a chord", lambda: outcome(chord([add.s(1, 2), add.s(3)], add.s(4)).delay()))
    observe("metadata", metadata)
    observe("a failed chord", failed_chord)
    observe("a saved group", saved_group)
    observe("a forgotten result", forgotten_result)


def metadata():
    results = [add.apply_async((1, 2), task_id="sum"), refuse.apply_async(task_id="refusal")]
    outcomes = [outcome(result) for result in results]
    last_line = results[1].traceback.splitlines()[-1]
    return outcomes, last_line, [app.backend.get_task_meta(result.id) for result in results]


def failed_chord():
    header = [add.s(1), refuse.s().set(task_id="part")]
    return outcome(chord(header, add.s()).delay())


def saved_group():
    sent = group(add.s(number) for number in range(5)).delay()
    sent.save()
    restored = app.GroupResult.restore(sent.id)
    values = restored.get(timeout=TIMEOUT_S)
    sent.delete()
    return values, restored.completed_count(), app.GroupResult.restore(sent.id)


def forgotten_result():
    result = echo.delay(1)
    before = outcome(result)
    result.forget()
    return before, app.AsyncResult(result.id).state


def progress():
    result = report.delay("progress", STATES)
    reports = []
    for number in range(len(STATES)):
        reached(f"progress-{number}")
        reports.append((result.state, result.info, result.ready()))
        release(f"progress-{number}")
    return reports, outcome(result)


def progress_messages():
    result = report.delay("messages", ["WAITING", "STARTED", "PROGRESS"])
    reached("messages-0")
    messages = []

    def receive(meta):
        messages.append((meta["status"], meta["result"]))
        if meta["result"] == {"state": 0, "step": 2}:
            for number in range(3):
                release(f"messages-{number}")

    result.get(timeout=TIMEOUT_S, on_message=receive)
    # Whether earlier states arrive depends on when the caller has begun to listen.
    return messages[messages.index(("WAITING", {"state": 0, "step": 2})) :]


def state_after_ignore():
    result = billing.give_up.delay()
    until(Path("given-up").exists)
    return result.state, result.info


def rpc_results():
    """The replies are stored from this process, as the worker of such a service would do it."""

    def send():
        return rpc.send_task("echo")

    def reply(result, value, state):
        request = type("Request", (), {"reply_to": rpc.thread_oid, "correlation_id": result.id})
        rpc.backend.store_result(result.id, value, state, request=request)

    first, second, third = send(), send(), send()
    reply(first, 1, "SUCCESS")
    answers = [first.get(timeout=TIMEOUT_S), second.ready()]
    for step in (1, 2):
        reply(second, {"step": step}, "PROGRESS")
        answers += [(second.state, second.info) for _ in range(2)]
    reply(third, 3, "SUCCESS")
    reply(second, 2, "SUCCESS")
    answers += [second.ready(), third.ready()]
    return answers, second.get(timeout=TIMEOUT_S), third.get(timeout=TIMEOUT_S)


# --- operators ------------------------------------------------------------------------------


def observe_running_tasks():
    results = [hold.apply_async([name], task_id=name) for name in ("one", "two")]
    reached("one")
    reached("two")
    results.append(echo.apply_async([3], task_id="three"))
    # A task counts as reserved until the worker has heard from the process that runs it.
    assert settled(lambda: sum(bool(task["worker_pid"]) for task in inspect("active")) == 2)
    observe("inspect reserved", lambda: settled(lambda: inspect("reserved")))
    observe("inspect active", lambda: sorted(inspect("active"), key=lambda task: task["id"]))
    observe("query_task", lambda: inspect("query_task", "one", "three", "unknown"))
    observe("a started task", lambda: settled(lambda: results[0].info))
    app.control.revoke("two", terminate=True)
    observe("a terminated task", lambda: settled(results[1].ready) and results[1].state)
    release("one")
    observe("tasks that have waited", lambda: [outcome(results[0]), outcome(results[2])])
    for command in ("ping", "registered", "active_queues", "revoked"):
        observe(f"inspect {command}", lambda command=command: own_part(inspect(command)))
    observe("inspect stats", lambda: sorted(inspect("stats")))


def own_part(answer):
    """Drop random IDs from a list."""
    if isinstance(answer, list):
        return [item for item in answer if not isinstance(item, str) or item.count("-") != 4]
    return answer


def observe_events(monitor):
    observe("events of a success", lambda: monitor.until_last("sum", "task-succeeded"))
    observe("events of a failure", lambda: monitor.until_last("refusal", "task-failed"))

    def retried():
        outcome(charge.apply_async([1], task_id="retried"))
        for last in ("task-retried", "task-succeeded"):  # two processes, so in either order
            monitor.until_last("retried", last)
        return sorted(monitor.types("retried"))

    observe("events of a retry", retried)


def scheduled():
    return sorted(inspect("scheduled"), key=lambda entry: entry["request"]["id"])


def observe_delayed_tasks(monitor):
    echo.apply_async(["ann"], {"urgent": True}, eta=FAR, task_id="reminder")
    observe("inspect scheduled", lambda: settled(scheduled))
    observe("query_task for a delayed task", lambda: inspect("query_task", "reminder", "ann"))
    task = settled(lambda: monitor.state.tasks.get("reminder"))
    observe("a delayed task in a monitor", lambda: (task.name, task.args, task.kwargs, task.eta))
    observe("The state of a delayed task in Flower", lambda: task.state)
    observe("the state of a delayed task", lambda: app.AsyncResult("reminder").state)


def observe_redeployment(monitor, worker):
    stop(worker)
    observe("events of a stopped worker", lambda: settled(lambda: worker_events(monitor)))
    revoked = echo.delay("revoked")
    revoked.revoke()
    order = [echo.apply_async([number], priority=number) for number in (3, 0, 9)]
    successor = start_worker("-P", "solo", "--prefetch-multiplier", "0")
    programs.callback(successor.kill)  # on Redis, it would first put back 1,000 tasks one by one
    observe("A task that is revoked while no worker runs", lambda: outcome(revoked)[0])
    for result in order:
        outcome(result)
    order.sort(key=lambda result: result.date_done)
    observe("The order of priorities", lambda: [result.result for result in order])
    observe(
        "inspect scheduled after a deployment",
        lambda: [(entry["eta"], entry["request"]["args"]) for entry in settled(scheduled)],
    )
    observe(
        "query_task after a deployment",
        lambda: {key: found[0] for key, found in inspect("query_task", "reminder").items()},
    )
    observe("a countdown", lambda: outcome(echo.apply_async([1], countdown=0.2)))


def worker_events(monitor):
    types = monitor.types(WORKER)
    return "worker-offline" in types and sorted(set(types) - {"worker-heartbeat"})


def purge():
    echo.apply_async(queue="unserved")
    echo.apply_async(queue="unserved", eta=FAR, task_id="unserved")
    with app.connection() as connection:
        return connection.default_channel.queue_purge("unserved")


def listed_without_worker():
    echo.apply_async(queue="idle", eta=FAR, task_id="idle")
    return "idle" in [entry["request"]["id"] for entry in scheduled()]


def long_list():
    before = len(scheduled())
    app.control.disable_events(reply=True, limit=1, timeout=TIMEOUT_S)
    group(echo.s().set(eta=FAR, ignore_result=True) for _ in range(1002)).delay()
    assert settled(lambda: waiting("billing") == 0)  # on Redis, the last may still be on its way
    names = [entry["request"]["name"] for entry in inspect("scheduled")]
    return len(names) >= before + 1001, sorted(set(names))


# --- beat -----------------------------------------------------------------------------------


class Beat:
    """The beat of a service, and the queue to which the service routes its periodic task."""

    def __init__(self, service):
        self._service = service
        self._queue = f"{service}-periodic"
        self._connection = programs.enter_context(app.connection_for_write())

    def start(self):
        before = self.sent()
        file = f"{self._service}.schedule"
        self._process = start(self._service, "beat", *sys.argv[1:], "-s", file)
        assert settled(lambda: self.sent() > before), f"{self._service} sends nothing"

    def stop(self):
        stop(self._process)

    def sent(self):
        return self._connection.default_channel.queue_declare(self._queue).message_count

    def keeps_sending(self):
        goal = self.sent() + 3
        return settled(lambda: self.sent() >= goal)

    def tasks(self):
        messages = [self._connection.default_channel.basic_get(self._queue) for _ in range(3)]
        return sorted({message.headers["task"] for message in messages})


def observe_beats():
    beats = [Beat(service) for service in ("billing", "mailer")]
    for beat in beats:
        beat.start()
    observe("two services with a beat", lambda: [beat.keeps_sending() for beat in beats])
    beats[1].stop()
    observe("the routes of periodic tasks", lambda: [beat.tasks() for beat in beats])
    observe("a returning beat", lambda: returning_beat(beats[1]))
    beats[0].stop()


def returning_beat(beat):
    before = beat.sent()
    while_stopped = sent_during(beat, 10)
    started_s = time.monotonic()
    beat.start()
    assert settled(lambda: sent_during(beat, 4) <= 5), "it keeps sending too many"
    sent = beat.sent() - before
    due_since_start = (time.monotonic() - started_s) / PERIOD_S + 1
    beat.stop()
    return while_stopped, "the latest" if sent <= due_since_start + 1 else "all"


def sent_during(beat, periods):
    before = beat.sent()
    let_pass(periods * PERIOD_S)
    return beat.sent() - before


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with programs, closing(Monitor()) as monitor:
        beats = ThreadPoolExecutor().submit(observe_beats)  # they mostly wait
        worker = start_worker("-c", "2")
        observe_results()
        observe("progress", progress)
        observe("progress messages", progress_messages)
        observe("a task's own state", lambda: outcome(billing.own_state.delay()))
        observe("a state before Ignore", state_after_ignore)
        observe("rpc", rpc_results)
        observe_running_tasks()
        observe_events(monitor)
        observe_delayed_tasks(monitor)
        observe_redeployment(monitor, worker)
        observe("`celery purge` with delayed tasks", purge)
        observe("Delayed tasks of a queue without a worker", listed_without_worker)
        observe("More than 1,000 delayed tasks", long_list)
        beats.result()
    Path("observations.json").write_text(json.dumps(seen, indent=1))


if __name__ == "__main__":
    main()
