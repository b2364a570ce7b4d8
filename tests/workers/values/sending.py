"""Sends values in every way that coord offers, and shows what their receivers can see."""

import dataclasses
import sqlite3
from collections import deque
from contextlib import closing
from datetime import datetime
from functools import partial

import attrs
import msgspec
from pydantic import BaseModel, SecretStr

from coord.workers import App, Flow, Kit, Outbox, PipelineBuilder, Unique

WAYS = (
    "argument", "durable argument", "outbox", "schedule", "listed stage", "scheduled stage",
    "result", "child", "stage result", "stage results", "stage item", "signal", "signal_or_start",
)  # fmt: skip


def visible(value):
    """Return the classes, contents and given fields within a value, in a comparable form."""
    cls = type(value)
    if isinstance(value, BaseModel):
        return cls, visible(dict(value)), sorted(value.model_fields_set), value.__pydantic_private__
    if dataclasses.is_dataclass(cls) or attrs.has(cls) or isinstance(value, msgspec.Struct):
        names = getattr(cls, "__dataclass_fields__", cls.__match_args__)
        return (
            cls,
            [visible(getattr(value, name, None)) for name in names],
            visible(dict(sorted(getattr(value, "__dict__", {}).items()))),
        )
    if isinstance(value, set | frozenset):
        return isinstance(value, set), sorted(map(visible, value), key=repr)
    if isinstance(value, datetime):
        return cls, value.isoformat(), getattr(value.tzinfo, "key", None)
    if isinstance(value, dict | frozendict):
        return cls, [(visible(key), visible(item)) for key, item in value.items()]
    if isinstance(value, list | tuple | deque):
        return cls, list(map(visible, value))
    return cls, value.get_secret_value() if isinstance(value, SecretStr) else str(value)


def annotated(function, **hints):
    function.__annotations__.update(hints)
    return function


def send_in_all_ways(hint, value, folder, codecs=(), ways=WAYS):
    """Return what the receiver of a value has got last, by way."""
    app = App(strict=True, codecs=codecs)
    received = {}

    def receive(way: str, given) -> None:
        received[way] = given

    def receive_all(way: str, given) -> None:
        (received[way],) = given

    def receive_durably(flow: Flow, given) -> None:
        flow.sleep(seconds=1)
        received["durable argument"] = given

    def produce(name, returns, result, **options):
        return app.job(name=name, **options)(annotated(lambda: result, **{"return": returns}))

    take = app.job(annotated(receive, given=hint))
    take_all = app.job(annotated(receive_all, given=list[hint]))
    take_durably = app.job(annotated(receive_durably, given=hint))
    make = produce("make", hint, value)
    make_for_stage = produce("make_for_stage", hint, value, plain_result=True)
    make_list = produce("make_list", list[hint], [value], plain_result=True)

    @app.job(unique=Unique(key="{way}", policy="keep"))
    def parent(flow: Flow, way: str) -> None:
        given = make.enqueue().result() if way == "child" else flow.wait("value", hint)
        flow.sleep(seconds=1)
        received[way] = given

    def pipeline(way, build_argument, receiver=take):
        builder = PipelineBuilder(way.replace(" ", "_"))
        argument = build_argument(builder)
        builder.stage(receiver)(way, argument)
        return builder.build()

    def add_to_outbox(way):
        with closing(connect()) as database, database:
            outbox.create_table(database)
            outbox.add(database, take.call(way, value))

    def start(build_argument, receiver=take):
        return lambda way: app.pipelines.start(pipeline(way, build_argument, receiver))

    connect = partial(sqlite3.connect, folder / "outbox.db")
    outbox = Outbox(app, database=connect) if "outbox" in ways else None
    senders = {
        "argument": lambda way: take.enqueue(way, value),
        "durable argument": lambda _: take_durably.enqueue(value),
        "outbox": add_to_outbox,
        "schedule": lambda way: app.schedule("job", "* * * * *", take.call(way, value)),
        "listed stage": start(lambda _: value),
        "scheduled stage": lambda way: app.schedule(
            "line", "* * * * *", pipeline(way, lambda _: value)
        ),
        "result": lambda way: received.update({way: make.enqueue().result()}),
        "child": parent.enqueue,
        "stage result": start(lambda builder: builder.stage(make_for_stage)().result()),
        "stage results": start(lambda builder: builder.stage(make_for_stage)().results(), take_all),
        "stage item": start(lambda builder: builder.stage(make_list)().each()),
        "signal": lambda way: parent.enqueue(way).signal("value", value),
        "signal_or_start": lambda way: app.signal_or_start(parent.call(way), "value", value),
    }
    with Kit(app, check_flows=False) as kit:
        for way in ways:
            senders[way](way)
        kit.advance(seconds=65)
    return received
