"""An application of 0.13.0 that leaves every kind of work waiting, for a later version to finish.

    python shop.py begin     # needs a worker; writes what it has left to waiting.json
    python shop.py fill      # adds 3,000 numbered keys of 1 kB under k/
    python shop.py finish    # needs a worker; prints the results as JSON
    python shop.py users     # works as each ready-made role

Every effect is a line in the file `effects` of the current folder. Journals were recorded with
this file, so only its spellings may change.
"""

import asyncio
import json
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import coord
from coord.testing.local_cluster import wait_for
from coord.workers import (
    AnyOf,
    App,
    Approval,
    Arrived,
    AsyncFlow,
    Backoff,
    Collect,
    Context,
    Done,
    Flow,
    ForEach,
    Gate,
    JobFailed,
    Limit,
    NoRetry,
    Pipeline,
    PipelineBuilder,
    QueueSize,
    Recurring,
    Retry,
    RunDone,
    RunTime,
    Signal,
    Stage,
    StageState,
    State,
    Unique,
    all_done,
    listed,
    template,
)

WAIT_S = 100
USERS = ("root", "viewer", "enqueuer", "signaller", "operator", "web")
DECADE = timedelta(days=3660)
NEW_YEAR = date(2020, 1, 1)
app = App(bind_queues=False)  # a `note` is moved to the queue of a restricted role


@dataclass
class Payment:
    order: int
    cents: int


def effect(text: str) -> str:
    with open("effects", "a") as file:
        file.write(f"{text}\n")
    return text


def charge(order: int) -> Payment:
    effect(f"charge {order}")
    return Payment(order, 100 * order)


def refund(payment: Payment) -> None:
    effect(f"refund {payment.order}")


@app.job
def note(text: str) -> str:
    return effect(text)


@app.job(queue="mail")
def add(n: int) -> int:
    return n + 1


@app.job(queue="mail")
def ask(flow: Flow) -> int:
    return flow.wait("go", int)


@app.job(max_attempts=1)
def broken() -> str:
    if not Path("repaired").exists():
        raise NoRetry("not repaired")
    return effect("repaired")


@app.job
def fulfil(flow: Flow, order: int) -> str:
    payment = flow.step(charge, order)
    flow.undo(refund, payment)
    flow.set_state("waits", True)
    parcel = flow.wait("go", str)
    return flow.step(effect, f"ship {parcel} for {payment.cents}")


@app.job
def subscription(flow: Flow) -> int:
    months = flow.loop(range(4), state=0)
    for month in months:
        if month == 2:
            flow.set_state("waits", True)
            flow.wait("go", str)
        months.state += flow.step(charge, 10 + month).cents
    return months.state


@app.job
def parent(flow: Flow) -> list[str]:
    first = note.enqueue("child 1").result()
    token = str(flow.uuid())
    kept = flow.step(str.upper, token)
    flow.set_state("waits", True)
    flow.wait("go", str)
    return [first, note.enqueue("child 2").result(), str(kept == token.upper())]


@app.job
async def approve(flow: AsyncFlow) -> list[str]:
    asked = await asyncio.gather(flow.step(effect, "ask legal"), flow.step(effect, "ask finance"))
    flow.set_state("waits", True)
    return [*asked, await flow.wait("go", str)]


@app.job
def find() -> list[str]:
    return ["ann", "bob", effect("find")]


@app.job
def count(name: str) -> int:
    return len(effect(f"count {name}"))


@app.job
def publish(counts: list[int]) -> str:
    return effect(f"publish {sum(counts)}")


NIGHT = Pipeline(
    "night",
    (
        Stage("find", listed(find.call())),
        Stage("count", for_each=ForEach("find", template(count), "name")),
        Stage(
            "publish", collect=Collect(("count",), template(publish), "counts"), gate=Signal("go")
        ),
    ),
)


@app.job(max_attempts=1)
def upload(shop: str) -> str:
    if shop == "east" and not Path("repaired").exists():
        raise NoRetry("not repaired")
    return effect(f"upload {shop}")


@app.job(queue="load")
def create_tables() -> str:
    return effect("create tables")


@app.job(queue="load")
def load_rows() -> str:
    assert "create tables" in Path("effects").read_text()
    return effect("load rows")


@app.job
def render(pages: int) -> str:
    return effect(f"render {pages}")


@app.job
def mistyped(flow: Flow) -> str:
    payment = flow.step(charge, 3)
    flow.undo(refund, payment)
    if not Path("repaired").exists():
        raise NameError("recipt")
    return flow.step(effect, "receipt 3")


UPLOADS = Pipeline(
    "uploads",
    (
        Stage("upload", listed(upload.call("west"), upload.call("east"))),
        Stage("weather", listed(note.call("weather"))),
        Stage("total", listed(note.call("total")), after=("upload",)),
    ),
    fail_fast=False,
    keep=DECADE,
)
ETL = Pipeline("etl", (Stage("etl", listed(note.call("etl"))),))
REPORT = Pipeline("report", (Stage("report", listed(note.call("report")), gate=RunDone("etl")),))


def begin_since_0_5() -> dict[str, str]:
    """Leave waiting what 0.4.0 could not; return the ids of pipelines and jobs."""
    app.limits.set("paper", Limit(concurrency=10, cost="pages"))
    app.gates.set(Gate("schema", Arrived("load", "create_tables"), queue="load"))
    app.schedule("etl", "0 1 1 1 *", ETL, overlap="queue_all", paused=True)
    app.schedule("report", "0 7 1 1 *", REPORT, title="Der Jahresbericht", paused=True)
    app.schedule("push", "0 9 1 1 *", note.call("push"))
    app.schedules.pause("push", until="2999-01-01")
    waiting = {
        "uploads": app.pipelines.start(UPLOADS),
        "report": app.schedules.run("report", due=NEW_YEAR),
        "rows": load_rows.enqueue().id,
        "render": render.options(limits="paper", delay=DECADE).enqueue(4).id,
        "mistyped": mistyped.enqueue().id,
    }
    assert app.pipelines.wait(waiting["uploads"], timeout=WAIT_S).state.value == "failed"
    wait_for(app.flows.suspended, WAIT_S, lambda: "no function is suspended")
    return {name: str(each) for name, each in waiting.items()}


def finish_since_0_5(waiting: dict[str, str]) -> dict[str, object]:
    app.pipelines.retry(waiting["uploads"])
    app.schedules.run("etl", due=NEW_YEAR)
    create_tables.enqueue()
    results: dict[str, object] = {"title": app.schedules.get("report").schedule.title}
    results["gaps"] = len(app.schedules.get("push").schedule.rule.calendar.gaps)
    for name in ("uploads", "report"):
        results[name] = app.pipelines.wait(waiting[name], timeout=WAIT_S).state.value
    for name in ("rows", "render", "mistyped"):
        handle = app.handle(waiting[name])
        app.jobs.wake(handle.id)
        results[name] = handle.result(timeout=WAIT_S)
    return results


def instalment(flow: Flow, paid: list[int]) -> list[int] | Done[int]:
    if len(paid) == 2:
        flow.set_state("waits", True)
        flow.wait("go", str)
    paid.append(flow.step(charge, 20 + len(paid)).cents)
    return paid if len(paid) < 4 else Done(sum(paid))


@app.job
def instalments(flow: Flow) -> int:
    return flow.repeat(instalment, [])


def copy_rows(flow: Flow) -> str:
    if flow.position is None:
        effect("copy from 0")
        flow.checkpoint(500)
        raise ConnectionError("planted")
    return effect(f"copy from {flow.position}")


@app.job(backoff=Backoff(base=timedelta(days=1), max=timedelta(days=1)), result_ttl=DECADE)
def copy(flow: Flow) -> str:
    return flow.step(copy_rows, flow)


def print_label() -> str:
    if not Path("repaired").exists():
        raise NameError("recipt")
    return effect("label 4")


@app.job(max_attempts=2, backoff=Backoff(base=timedelta(milliseconds=10)), result_ttl=DECADE)
def mistyped_step(flow: Flow) -> str:
    flow.undo(refund, flow.step(charge, 4))
    return flow.step(print_label)


@app.job
def misread(flow: Flow) -> int:
    return flow.wait("go", int)


@app.job(max_attempts=1)
def closed(shop: str) -> str:
    if shop == "north":
        raise NoRetry("closed for good")
    return effect(f"stock {shop}")


@app.job(queue="shelves")
def open_day() -> str:
    return effect("open day")


STOCK = Pipeline(
    "stock",
    (
        Stage("stock", listed(closed.call("north"), closed.call("south"))),
        Stage("order", listed(note.call("order stock")), after=("stock",), gate=Signal("go")),
        Stage("tell", listed(note.call("tell stock")), after=("order",), when="ended"),
    ),
    fail_fast=False,
    keep=DECADE,
)
TAX = Pipeline(
    "tax",
    (
        Stage("file", listed(note.call("file tax")), gate=Signal("go")),
        Stage("pay", listed(note.call("pay tax"))),
    ),
)
CAMPAIGN = ("spring", "autumn")
YEARS = (date(2020, 1, 1), date(2021, 1, 1))
app.declare_limit("ink", Limit(concurrency=2))


def begin_since_0_6() -> dict[str, str]:
    """Leave waiting what 0.5.0 could not; return the ids of jobs, a pipeline and an action."""
    jobs = {
        "instalments": instalments.enqueue(),
        "copy": copy.enqueue(),
        "mistyped step": mistyped_step.enqueue(),
        "misread": misread.enqueue(),
        "moved": note.options(delay=DECADE, result_ttl=DECADE, limits="ink").enqueue("moved"),
    }
    jobs["misread"].signal("go", "seven")
    app.jobs.move(jobs["moved"].id, queue="mail", priority=1)
    stock = app.pipelines.start(STOCK)
    assert app.pipelines.wait(stock, timeout=WAIT_S).state.value == "failed"
    (dead,) = (it for it in app.jobs.every("default", State.DEAD) if it.job.name == closed.name)
    app.pipelines.give_up(dead.id, "it has closed")
    for name in CAMPAIGN:
        app.schedule(name, "0 9 29 2 *", note.call(name))
    action = app.schedules.act_on_many("pause", CAMPAIGN).id
    app.schedule("tax", "0 5 1 1 *", TAX, paused=True)
    app.schedules.signal("tax", "go", YEARS[1])
    app.schedules.start_backfill("tax", YEARS[0], YEARS[1], max_running=1, stage="file")
    app.gates.set(Gate("day", Arrived("shelves", open_day.name), queue="shelves", rearm="empty"))
    shelved = note.options(queue="shelves").enqueue("fill shelves")
    jobs["instalments"].wait_for_state("waits", timeout=WAIT_S)

    def all_wait() -> bool:
        suspended = {each.name for each in app.flows.suspended()}
        return (
            suspended >= {mistyped_step.name, misread.name}
            and all(each.status().state is State.LATER for each in jobs.values())
            and app.pipelines.status(stock).stages["stock"].state is StageState.DONE
            and bool(app.schedules.runs("tax"))
        )

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.6.0 does not come to wait")
    jobs["shelved"] = shelved
    return {name: str(each.id) for name, each in jobs.items()} | {"stock": stock, "action": action}


def finish_since_0_6(waiting: dict[str, str]) -> dict[str, object]:
    stock, action = waiting.pop("stock"), waiting.pop("action")
    jobs = {name: app.handle(job_id) for name, job_id in waiting.items()}
    jobs["instalments"].signal("go", "A7")

    def is_dropped() -> bool:
        try:
            app.flows.resolve(jobs["misread"].id, "drop")
        except coord.errors.Refused:  # a worker is just looking at it again
            return False
        return True

    wait_for(is_dropped, WAIT_S, lambda: "the signal cannot be dropped")
    jobs["misread"].signal("go", 7)
    for name in ("copy", "mistyped step", "moved"):
        app.jobs.wake(jobs[name].id)
    app.pipelines.signal(stock, "go")
    open_day.enqueue()
    app.schedules.signal("tax", "go", YEARS[0])
    results: dict[str, object] = {name: it.result(timeout=WAIT_S) for name, it in jobs.items()}
    results["stock"] = app.pipelines.wait(stock, timeout=WAIT_S).state.value
    results["undone"] = sorted(app.schedules.undo_action(action).done)
    results["paused"] = [app.schedules.get(name).schedule.paused for name in CAMPAIGN]

    def is_filed() -> bool:
        return Path("effects").read_text().count("file tax") == 2

    wait_for(is_filed, WAIT_S, lambda: "the backfill does not end")
    return results


def call_provider(text: str) -> str:
    if not Path("repaired").exists():
        raise Retry("busy", after=DECADE)
    return effect(text)


@app.job(retry_for=timedelta(days=2), result_ttl=DECADE)
def remind() -> str:
    return call_provider("remind")


@app.job(retry_for=timedelta(days=2), result_ttl=DECADE)
def remind_in_step(flow: Flow) -> str:
    return flow.step(call_provider, "remind in a step")


@app.job(unique=Unique(key="{shop}-{till}", policy="keep"), result_ttl=DECADE)
def close_till(shop: str, till: str) -> str:
    return effect(f"close {shop} {till}")


@app.job
def marked(flow: Flow) -> str:
    flow.step(charge, 5)
    flow.step(effect, "fee 5")
    return flow.step(effect, f"receipt 5 {flow.wait('go', str)}")


@app.job
def invoice(flow: Flow) -> str:
    return note.enqueue("invoice").result()


BILLING = Pipeline(
    "billing",
    (
        Stage("invoice", listed(invoice.call())),
        Stage("book", listed(upload.call("east")), after=("invoice",)),
    ),
    keep=DECADE,
)


def begin_since_0_7() -> dict[str, str]:
    """Leave waiting what 0.6.0 could not; return the ids of jobs and a pipeline."""
    jobs = {
        "remind": remind.enqueue(),
        "remind in step": remind_in_step.enqueue(),
        "till": close_till.options(delay=DECADE).enqueue("north-east", "1"),
        "marked": marked.enqueue(),
    }
    billing = app.pipelines.start(BILLING)
    assert app.pipelines.wait(billing, timeout=WAIT_S).state.value == "failed"
    app.pipelines.retry(billing, "invoice", again=True)
    assert app.pipelines.wait(billing, timeout=WAIT_S).state.value == "failed"

    def all_wait() -> bool:
        return all(job.status().state is State.LATER for job in jobs.values())

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.7.0 does not come to wait")
    return {name: str(job.id) for name, job in jobs.items()} | {"billing": billing}


def finish_since_0_7(waiting: dict[str, str]) -> dict[str, object]:
    billing = waiting.pop("billing")
    jobs = {name: app.handle(job_id) for name, job_id in waiting.items()}
    assert close_till.enqueue("north-east", "1").id == jobs["till"].id
    jobs["marked"].signal("go", "A7")
    for name in ("remind", "remind in step", "till"):
        app.jobs.wake(jobs[name].id)
    app.pipelines.retry(billing)
    results: dict[str, object] = {name: job.result(timeout=WAIT_S) for name, job in jobs.items()}
    results["billing"] = app.pipelines.wait(billing, timeout=WAIT_S).state.value
    return results


@app.job(queue="sales", partition="{day}/{shop}", latest_wins=False)
def sell(day: date, shop: str) -> str:
    return effect(f"sell {day} {shop}")


@app.job
def patched(flow: Flow) -> str:
    flow.step(charge, 7 if flow.patch("higher-fee") else 6)
    return flow.step(effect, f"receipt 7 {flow.wait('go', str)}")


@app.job
def owner(flow: Flow) -> str:
    return close_till.options(delay=DECADE).enqueue("harbour", "2").result()


SALES = Pipeline(
    "sales", (Stage("sum", listed(note.call("sum sales")), gate=all_done("sales", 2)),)
)
PAYROLL = Pipeline(
    "payroll",
    (
        Stage("wages", listed(note.call("wages"))),
        Stage("payout", listed(note.call("payout")), after=("wages",), gate=Approval("checked")),
    ),
)
FEE = "fee/2099-03-25T09:00:00Z"


def begin_since_0_8() -> dict[str, str]:
    """Leave waiting what 0.7.0 could not; return the ids of jobs and pipelines."""
    jobs = {"patched": patched.enqueue(), "owner": owner.enqueue()}
    app.schedule("sales", "0 23 * * *", SALES, paused=True)
    sell.enqueue(NEW_YEAR, "north").result(timeout=WAIT_S)
    sales = app.schedules.run("sales", due=NEW_YEAR)
    payroll = app.pipelines.start(PAYROLL)
    sheet = f"name,job,every,date,time,args.text\nfee,{note.name},1 month,2099-03-25,09:00,fee"
    app.schedules.apply_plan(app.schedules.plan_import(sheet.encode()))
    app.schedules.act_on_occurrences("move", [FEE], to="2099-03-27")

    def all_wait() -> bool:
        has_wages = app.pipelines.status(payroll).stages["wages"].state is StageState.DONE
        return has_wages and all(job.status().state is State.LATER for job in jobs.values())

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.8.0 does not come to wait")
    return {name: str(job.id) for name, job in jobs.items()} | {"sales": sales, "payroll": payroll}


def finish_since_0_8(waiting: dict[str, str]) -> dict[str, object]:
    app.handle(waiting["patched"]).signal("go", "A7")
    app.jobs.wake(close_till.enqueue("harbour", "2").id)
    sell.enqueue(NEW_YEAR, "south")
    app.pipelines.signal(waiting["payroll"], "checked")
    results: dict[str, object] = {}
    for name in ("patched", "owner"):
        results[name] = app.handle(waiting[name]).result(timeout=WAIT_S)
    for name in ("sales", "payroll"):
        results[name] = app.pipelines.wait(waiting[name], timeout=WAIT_S).state.value
    assert isinstance(app.schedules.get("fee").schedule.rule, Recurring)
    day = app.schedules.day("2099-03-27", "UTC")
    results["fee has moved"] = FEE in [line.occurrence for line in day.due_times]
    return results


@app.job(queue="sales", partition="{day}/{shop}", latest_wins=True, result_ttl=DECADE)
def correct(day: date, shop: str, cents: int) -> str:
    return call_provider(f"correct {day} {shop} {cents}")


@app.job
def statement(ctx: Context) -> str:
    return effect(f"statement {ctx.run.period.day}")


@app.job(result_ttl=DECADE)
def echo(text: str) -> str:
    print(text, end="")
    return text


@app.job(result_ttl=DECADE)
def keyed(ctx: Context) -> str:
    if not Path("repaired").exists():
        print(ctx.key)
    call_provider("keyed")
    return ctx.key


LONG_TEXT = "".join(f"line {number}\n" for number in range(5000))
COVERED_DAY = date(2020, 2, 1)
CORRECTED_DAY = date(2020, 3, 1)
STATEMENT = Pipeline(
    "statement",
    (
        Stage(
            "draft",
            listed(note.call("draft")),
            gate=AnyOf((all_done("sales", 2), RunTime("06:00"))),
        ),
        Stage("send", listed(statement.call()), after=("draft",), gate=Approval("checked")),
    ),
)


def begin_since_0_9() -> dict[str, str]:
    """Leave waiting what 0.8.0 could not; return the ids of jobs and a pipeline."""
    jobs = {
        "superseded": correct.enqueue(CORRECTED_DAY, "north", 1),
        "large argument": echo.options(delay=DECADE).enqueue(LONG_TEXT),
        "keyed": keyed.enqueue(),
    }
    app.schedule(
        "statement", "0 3 * * *", STATEMENT, covers="previous day", recompute="35d", paused=True
    )
    sell.enqueue(COVERED_DAY, "north").result(timeout=WAIT_S)
    incomplete = app.schedules.run("statement", due=COVERED_DAY + timedelta(days=1))

    def all_wait() -> bool:
        has_draft = app.pipelines.status(incomplete).stages["draft"].state is StageState.DONE
        return has_draft and all(job.status().state is State.LATER for job in jobs.values())

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.9.0 does not come to wait")
    jobs["correction"] = correct.enqueue(CORRECTED_DAY, "north", 2)
    jobs["long log"] = echo.enqueue(LONG_TEXT)
    jobs["long log"].result(timeout=WAIT_S)
    return {name: str(job.id) for name, job in jobs.items()} | {"statement": incomplete}


def finish_since_0_9(waiting: dict[str, str]) -> dict[str, object]:
    incomplete = waiting.pop("statement")
    jobs = {name: app.handle(job_id) for name, job_id in waiting.items()}
    first_key = jobs["keyed"].logs()[0].text.split()[0]
    for name in ("superseded", "correction", "large argument", "keyed"):
        app.jobs.wake(jobs[name].id)
    app.pipelines.signal(incomplete, "checked")
    assert jobs["keyed"].result(timeout=WAIT_S) == first_key
    assert jobs["large argument"].result(timeout=WAIT_S) == LONG_TEXT
    assert jobs["long log"].result(timeout=WAIT_S) == LONG_TEXT
    assert [log.text for log in jobs["long log"].logs()] == [LONG_TEXT]
    schedule = app.schedules.get("statement").schedule
    return {
        "superseded": jobs["superseded"].wait(timeout=WAIT_S).state.value,
        "correction": jobs["correction"].result(timeout=WAIT_S),
        "statement": app.pipelines.wait(incomplete, timeout=WAIT_S).state.value,
        "covers": [schedule.covers, schedule.recompute_ms],
    }


@app.job(queue="sales", partition="{day}/{shop}", latest_wins=True)
def deliver(ctx: Context, day: date, shop: str, crates: int) -> None:
    effect(f"deliver {day} {shop} {crates}")
    ctx.data_version(str(crates))


@app.job
def count_crates(ctx: Context) -> None:
    effect(f"count crates {ctx.run.period.day}")
    ctx.data_version("7 crates")


DELIVERY_DAY = date(2020, 4, 1)
CRATES = Pipeline(
    "crates",
    (
        Stage("count", listed(count_crates.call()), gate=all_done("sales", 1)),
        Stage("send", listed(note.call("send crates")), after=("count",), gate=Approval("checked")),
    ),
    keep=DECADE,
)


def begin_since_0_10() -> dict[str, str]:
    """Leave waiting what 0.9.0 could not; return the id of a pipeline."""
    app.schedule("crates", "0 4 * * *", CRATES, covers="previous day", recompute="35d", paused=True)
    for _ in range(2):  # the second upload is recorded as unchanged
        deliver.enqueue(DELIVERY_DAY, "north", 7).result(timeout=WAIT_S)
    versioned = app.schedules.run("crates", due=DELIVERY_DAY + timedelta(days=1))

    def has_count() -> bool:
        return app.pipelines.status(versioned).stages["count"].state is StageState.DONE

    wait_for(has_count, WAIT_S, lambda: "the work of 0.10.0 does not come to wait")
    return {"crates": versioned}


def finish_since_0_10(waiting: dict[str, str]) -> dict[str, object]:
    app.pipelines.signal(waiting["crates"], "checked")
    state = app.pipelines.wait(waiting["crates"], timeout=WAIT_S).state.value
    deliver.enqueue(DELIVERY_DAY, "north", 7).result(timeout=WAIT_S)
    return {"crates": state}


@dataclass
class Approved:
    by: str


@dataclass
class Rejected:
    by: str


@app.job(result_ttl=DECADE)
def decide(decision: Approved | Rejected) -> Approved | Rejected:
    effect(f"decide {decision}")
    return decision


@app.job
def appeal(flow: Flow, decision: Approved | Rejected) -> list[str]:
    confirmed = decide.enqueue(Rejected("child")).result()
    first = flow.wait("first", Approved | Rejected)
    flow.set_state("waits", True)
    flow.wait("go", str)
    second = flow.wait("second", Approved | Rejected)
    return [repr(each) for each in (decision, confirmed, first, second)]


AUDIT = Pipeline(
    "audit",
    (
        Stage("draft", listed(note.call("draft audit"))),
        Stage(
            "send",
            listed(decide.call(Rejected("pipeline"))),
            after=("draft",),
            gate=Approval("checked"),
        ),
    ),
    keep=DECADE,
)


def begin_since_0_11() -> dict[str, str]:
    """Leave waiting what 0.10.0 could not; return the ids of jobs and a pipeline."""
    jobs = {
        "typed result": decide.enqueue(Rejected("result")),
        "typed argument": decide.options(delay=DECADE).enqueue(Rejected("argument")),
        "appeal": appeal.enqueue(Rejected("parent")),
    }
    for name in ("first", "second"):
        jobs["appeal"].signal(name, Rejected(name))
    app.schedule("decide", "0 9 1 1 *", decide.call(Rejected("schedule")), paused=True)
    app.schedule("audit", "0 6 1 1 *", AUDIT, paused=True)
    rejected = app.schedules.run("audit", due=NEW_YEAR)
    jobs["typed result"].result(timeout=WAIT_S)
    jobs["appeal"].wait_for_state("waits", timeout=WAIT_S)

    def all_wait() -> bool:
        has_draft = app.pipelines.status(rejected).stages["draft"].state is StageState.DONE
        return has_draft and jobs["appeal"].status().state is State.LATER

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.11.0 does not come to wait")
    app.pipelines.reject(rejected, "checked", "wrong total")
    assert app.pipelines.wait(rejected, timeout=WAIT_S).state.value == "cancelled"
    return {name: str(job.id) for name, job in jobs.items()} | {"audit": rejected}


def finish_since_0_11(waiting: dict[str, str]) -> dict[str, object]:
    rejected = waiting.pop("audit")
    results: dict[str, object] = {"was rejected": app.pipelines.status(rejected).is_rejected}
    app.pipelines.retry(rejected)
    app.pipelines.signal(rejected, "checked")
    app.jobs.wake(waiting["typed argument"])
    app.handle(waiting["appeal"]).signal("go", "A7")
    waiting["typed schedule"] = app.schedules.run("decide", due=NEW_YEAR)
    results["appeal"] = app.handle(waiting.pop("appeal")).result(timeout=WAIT_S)
    for name, job_id in waiting.items():
        results[name] = repr(app.handle(job_id).result(timeout=WAIT_S))
    results["audit"] = app.pipelines.wait(rejected, timeout=WAIT_S).state.value
    return results


@dataclass
class Price:
    cents: int

    def __post_init__(self) -> None:
        self.cents *= 100


@app.job(result_ttl=DECADE)
def bill(price: Price) -> str:
    return effect(f"bill {price.cents}")


@app.job(result_ttl=DECADE)
def patient() -> str:
    return call_provider("patient")


@app.job(queue="pushes")
def push(number: int) -> None:
    with open("pushes", "a") as file:
        file.write(f"{number}\n")


@app.job
def push_to_all(ctx: Context) -> None:
    ctx.spawn(push.call(number) for number in range(PUSHES))


@app.job
def shares() -> list[Payment]:
    return [Payment(1, 100), Payment(2, 250 if Path("repaired").exists() else 200)]


@app.job
def pay(ctx: Context, share: Payment) -> None:
    paid = ctx.previous.args["share"].cents if ctx.previous else 0
    effect(f"pay {share.order} {share.cents - paid} {sorted(ctx.approvals)}")


PUSHES = 901  # one more than fits into the transaction of their parent
payouts = PipelineBuilder("payouts", keep=DECADE)
payouts.stage(pay, gate=Approval("checked"), item_key="{share[order]}")(
    payouts.stage(shares)().each()
)


def approve_payouts(run: str) -> str:
    def has_shares() -> bool:
        return app.pipelines.status(run).stages["shares"].state is StageState.DONE

    wait_for(has_shares, WAIT_S, lambda: "the shares are not computed")
    app.pipelines.signal(run, "checked")
    return app.pipelines.wait(run, timeout=WAIT_S).state.value


def begin_since_0_12() -> dict[str, str]:
    """Leave waiting what 0.11.0 could not; return the ids of jobs."""
    jobs = {
        "sent object": bill.options(delay=DECADE).enqueue(Price(1)),
        "patient": patient.enqueue(),
    }
    app.gates.set(Gate("pushes", Signal("go"), queue="pushes"))
    app.schedule("push-to-all", "0 9 1 1 *", push_to_all.call(), paused=True)
    app.handle(app.schedules.run("push-to-all", due=NEW_YEAR)).result(timeout=WAIT_S)
    app.schedule("payouts", "0 6 1 1 *", payouts.build(), paused=True)
    assert approve_payouts(app.schedules.run("payouts", due=NEW_YEAR)) == "done"

    def all_wait() -> bool:
        return all(job.status().state is State.LATER for job in jobs.values())

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.12.0 does not come to wait")
    return {name: str(job.id) for name, job in jobs.items()}


def finish_since_0_12(waiting: dict[str, str]) -> dict[str, object]:
    results: dict[str, object] = {}
    for name, job_id in waiting.items():
        app.jobs.wake(job_id)
        results[name] = app.handle(job_id).result(timeout=WAIT_S)
    corrected = app.schedules.run("payouts", due=NEW_YEAR, again=True)
    results["payouts"] = approve_payouts(corrected)
    results["overlap"] = app.schedules.get("push-to-all").schedule.overlap.value
    Path("pushes").touch()
    app.gates.remove("pushes")

    def read_pushes() -> list[int]:
        return sorted(map(int, Path("pushes").read_text().split()))

    wait_for(lambda: len(read_pushes()) >= PUSHES, WAIT_S, lambda: "pushes are missing")
    assert read_pushes() == list(range(PUSHES))
    return results


@app.job(result_ttl=DECADE)
def greet_all(ctx: Context) -> None:
    ctx.spawn(note.options(queue="greetings").call(f"greet {name}") for name in ("ann", "bob"))


@app.job(result_ttl=DECADE)
def next_morning(evening: datetime) -> str:
    return effect(f"morning {evening + timedelta(hours=11)} {evening.tzinfo}")


@app.job(unique=Unique(), result_ttl=DECADE)
def reconcile(flow: Flow, account: str) -> str:
    flow.set_state("waits", True)
    return flow.step(effect, f"reconcile {account} {flow.wait('go', str)}")


BEFORE_SUMMER_TIME = datetime(2031, 3, 29, 22, tzinfo=ZoneInfo("Europe/Berlin"))


def begin_since_0_13() -> dict[str, str]:
    """Leave waiting what 0.12.0 could not; return the ids of jobs."""
    app.jobs.pause("greetings")
    app.limits.set("queue.greetings", Limit(fair=True))
    app.schedule("reconcile", "0 2 1 1 *", reconcile.call("cash"), paused=True)
    tagged = next_morning.options(delay=DECADE, tags=["shop:north"])
    jobs = {
        "stopped family": greet_all.enqueue(),
        "tagged": tagged.enqueue(BEFORE_SUMMER_TIME),
        "kept key": app.handle(app.schedules.run("reconcile", due=NEW_YEAR)),
    }
    jobs["stopped family"].result(timeout=WAIT_S)
    jobs["stopped family"].cancel()
    jobs["kept key"].wait_for_state("waits", timeout=WAIT_S)

    def all_wait() -> bool:
        states = (State.PARKED, State.READY)
        is_stopped = not [*app.jobs.every("greetings", state) for state in states]
        return is_stopped and jobs["kept key"].status().state is State.LATER

    wait_for(all_wait, WAIT_S, lambda: "the work of 0.13.0 does not come to wait")
    return {name: str(job.id) for name, job in jobs.items()}


def finish_since_0_13(waiting: dict[str, str]) -> dict[str, object]:
    jobs = {name: app.handle(job_id) for name, job_id in waiting.items()}
    assert [status.id for status in app.jobs.every(tag="shop:north")] == [jobs["tagged"].id]
    duplicate = reconcile.options(unique=Unique(policy="keep")).enqueue("cash")
    assert duplicate.id == jobs["kept key"].id
    app.jobs.wake(jobs["tagged"].id)
    jobs["kept key"].signal("go", "A7")
    jobs["stopped family"].continue_descendants()
    app.jobs.resume("greetings")

    def has_greeted() -> bool:
        return Path("effects").read_text().count("greet ") == 2

    wait_for(has_greeted, WAIT_S, lambda: "the stopped jobs do not continue")
    return {name: job.result(timeout=WAIT_S) for name, job in jobs.items()}


def begin() -> None:
    app.limits.set("printer", Limit(concurrency=1))
    app.gates.set(Gate("three", QueueSize("batch", 3), queue="batch", rearm="empty"))
    app.schedule("new-year", "0 0 1 1 *", note.call("new-year"), zone="Europe/Berlin", paused=True)
    durable = {
        "fulfil": fulfil.enqueue(1),
        "cancelled": fulfil.enqueue(2),
        "subscription": subscription.enqueue(),
        "parent": parent.enqueue(),
        "approve": approve.enqueue(),
    }
    plain = {
        "done": note.options(result_ttl=DECADE).enqueue("done"),
        "dead": broken.enqueue(),
        "delayed": note.options(delay=DECADE, order="account", unique=Unique()).enqueue("older"),
        "ordered": note.options(order="account", limits="printer").enqueue("younger"),
        "gated 1": note.options(queue="batch").enqueue("gated 1"),
        "gated 2": note.options(queue="batch").enqueue("gated 2"),
    }
    pipeline = app.pipelines.start(NIGHT)
    plain["done"].result(timeout=WAIT_S)
    assert plain["dead"].wait(timeout=WAIT_S).state is State.DEAD
    for handle in durable.values():
        handle.wait_for_state("waits", timeout=WAIT_S)

    def all_wait() -> bool:
        counted = app.pipelines.status(pipeline).stages["count"].state is StageState.DONE
        return counted and all(each.status().state is State.LATER for each in durable.values())

    wait_for(all_wait, WAIT_S, lambda: "the work does not come to wait")
    waiting = {name: str(handle.id) for name, handle in (durable | plain).items()}
    more = {"pipeline": str(pipeline), "0.5": begin_since_0_5(), "0.6": begin_since_0_6()}
    more["0.7"] = begin_since_0_7()
    more["0.8"] = begin_since_0_8()
    more["0.9"] = begin_since_0_9()
    more["0.10"] = begin_since_0_10()
    more["0.11"] = begin_since_0_11()
    more["0.12"] = begin_since_0_12()
    more["0.13"] = begin_since_0_13()
    Path("waiting.json").write_text(json.dumps(waiting | more, indent=1))


def fill() -> None:
    with coord.connect(timeout=WAIT_S) as client:
        first = client.get("k/", prefix=True, count_only=True).count
        for start in range(first, first + 3000, 100):
            numbers = range(start, start + 100)
            client.txn(success=[coord.ops.put(f"k/{n:06}", str(n).ljust(1000)) for n in numbers])


def finish() -> dict[str, object]:
    waiting = json.loads(Path("waiting.json").read_text())
    pipeline, since_0_5, since_0_6 = map(waiting.pop, ("pipeline", "0.5", "0.6"))
    since_0_7 = waiting.pop("0.7")
    since_0_8 = waiting.pop("0.8")
    since_0_9 = waiting.pop("0.9")
    since_0_10 = waiting.pop("0.10")
    since_0_11 = waiting.pop("0.11")
    since_0_12 = waiting.pop("0.12")
    since_0_13 = waiting.pop("0.13")
    handles = {name: app.handle(job_id) for name, job_id in waiting.items()}
    kept = note.options(unique=Unique(policy="keep")).enqueue("older")
    assert kept.id == handles["delayed"].id
    Path("repaired").touch()
    app.jobs.replay(handles["dead"].id)
    handles["cancelled"].cancel()
    for name in ("fulfil", "subscription", "parent", "approve"):
        handles[name].signal("go", "A7")
    app.jobs.wake(handles["delayed"].id)
    handles["gated 3"] = note.options(queue="batch").enqueue("gated 3")
    app.pipelines.signal(pipeline, "go")
    results: dict[str, object] = {}
    for name, handle in handles.items():
        try:
            results[name] = handle.result(timeout=WAIT_S)
        except JobFailed:
            results[name] = handle.status().state.value
    results["pipeline"] = app.pipelines.wait(pipeline, timeout=WAIT_S).state.value
    schedule = app.schedules.get("new-year").schedule
    results["schedule"] = [schedule.rule.line, schedule.rule.zone, schedule.paused]
    results |= finish_since_0_5(since_0_5) | finish_since_0_6(since_0_6)
    results |= finish_since_0_7(since_0_7) | finish_since_0_8(since_0_8)
    results |= finish_since_0_9(since_0_9) | finish_since_0_10(since_0_10)
    results |= finish_since_0_11(since_0_11) | finish_since_0_12(since_0_12)
    return results | finish_since_0_13(since_0_13)


def work_as_users() -> None:
    with ExitStack() as stack:
        users = {it: stack.enter_context(App(user=it, password=f"pw-{it}")) for it in USERS}
        delayed = add.options(delay=900, group="mail:news").call(1)
        for name in ("enqueuer", "web", "operator"):
            now, later = users[name].enqueue_many([add.call(1), delayed])
            assert now.result(WAIT_S) == users["viewer"].handle(now.id).result(WAIT_S) == 2
            assert later.cancel() is State.CANCELLED
        (asking,) = users["web"].enqueue_many([ask.call()])
        users["signaller"].handle(asking.id).signal("go", 7)
        assert asking.result(WAIT_S) == 7


if __name__ == "__main__":
    steps = {"begin": begin, "fill": fill, "finish": finish, "users": work_as_users}
    print(json.dumps(steps[sys.argv[1]]()))
