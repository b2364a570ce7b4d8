"""A document search for many customers, who take turns and each have their own index.

pip install fastapi uvicorn
uvicorn service:web
coord dev -A service

A real service would take the customer from the login, and call a model in `encode`.
"""

import asyncio
import json
import math
import re
import sqlite3
import threading
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from fastapi import FastAPI, HTTPException

from coord.recipes.blocking import BuildView
from coord.workers import App, Context, Flow, Limit, Outbox, Skip, Unique

type Vector = dict[str, float]
TABLES = """
CREATE TABLE IF NOT EXISTS customers (name TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS documents (
    id INTEGER PRIMARY KEY AUTOINCREMENT,  -- a new text gets a new ID
    customer TEXT, title TEXT, text TEXT, vector TEXT, UNIQUE (customer, title)
);
"""

jobs = App()
outbox = Outbox(jobs, database="sqlite:///search.db")
jobs.declare_limit("queue.model", Limit(fair=True))


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect("search.db")) as db, db:
        db.execute("BEGIN IMMEDIATE")
        yield db


def is_customer(db: sqlite3.Connection, name: str) -> bool:
    return db.execute("SELECT 1 FROM customers WHERE name = ?", [name]).fetchone() is not None


def encode(texts: list[str]) -> list[Vector]:
    """Stand in for an embedding model, with word counts that are scaled to length 1."""
    counts = [Counter(re.findall(r"\w+", text.casefold())) for text in texts]
    return [{word: n / math.hypot(*each.values()) for word, n in each.items()} for each in counts]


@dataclass
class Document:
    """The arguments of one `embed` job."""

    customer: str
    id: int


@jobs.batch(Document, size=8, wait="1s", queue="model", limits="customer.{customer}")
def embed(batch: list[Document]) -> None:
    with transaction() as db:
        query = "SELECT id, text FROM documents WHERE id = ?"
        texts = dict(row for document in batch for row in db.execute(query, [document.id]))
    vectors = map(json.dumps, encode([*texts.values()]))
    with transaction() as db:
        update = "UPDATE documents SET vector = ? WHERE id = ?"
        db.executemany(update, zip(vectors, texts, strict=True))


@jobs.build(blobs="blobs", queue="index")
def search_index(_: Context, folder: Path, customer: str) -> Path:
    with transaction() as db:
        if not is_customer(db, customer):  # a late request must not create the index again
            raise Skip("the customer has left")
        query = "SELECT title, vector FROM documents WHERE customer = ? AND vector IS NOT NULL"
        vectors = {title: json.loads(vector) for title, vector in db.execute(query, [customer])}
    (folder / "index.json").write_text(json.dumps(vectors))
    return folder / "index.json"


def list_new_documents(customer: str) -> list[int]:
    with transaction() as db:
        query = "SELECT id FROM documents WHERE customer = ? AND vector IS NULL"
        return [document_id for (document_id,) in db.execute(query, [customer])]


@jobs.job(unique=Unique(policy="debounce"), tags="customer:{customer}")
def refresh(flow: Flow, customer: str) -> None:
    document_ids = flow.step(list_new_documents, customer)
    flow.fan_out([embed.call(customer, each) for each in document_ids], concurrency=100)
    search_index.enqueue(customer).result()


@jobs.job
def clean_up(customer: str) -> None:
    jobs.jobs.cancel_tagged(f"customer:{customer}")
    search_index.delete(customer)
    with transaction() as db:
        if is_customer(db, customer):  # it has uploaded again while this job was waiting
            outbox.add(db, refresh.call(customer))


views: dict[str, BuildView] = {}
views_lock = threading.Lock()
open_views = ExitStack()


def load_index(path: Path) -> dict[str, Vector]:
    return json.loads(path.read_text())


def follow_index(customer: str) -> BuildView:
    """Return the view of a customer's index. A server follows only the indexes that it needs."""
    with views_lock:
        if customer not in views:
            view = search_index.follow(customer, into="indexes", load=load_index)
            views[customer] = open_views.enter_context(view)
        return views[customer]


def create_storage() -> None:
    Path("blobs").mkdir(exist_ok=True)
    Path("blobs/coord-values").touch()
    with closing(sqlite3.connect("search.db")) as db, db:
        db.executescript(TABLES)
        outbox.create_table(db)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    create_storage()
    async with jobs.lifespan():
        yield
        await asyncio.to_thread(open_views.close)
    views.clear()


web = FastAPI(lifespan=lifespan)


@web.put("/customers/{customer}/documents")
def upload(customer: str, texts_by_title: dict[str, str]) -> None:
    rows = [(customer, title, text) for title, text in texts_by_title.items()]
    with transaction() as db:
        db.execute("INSERT OR IGNORE INTO customers VALUES (?)", [customer])
        db.executemany("REPLACE INTO documents (customer, title, text) VALUES (?, ?, ?)", rows)
        outbox.add(db, refresh.call(customer))


@web.get("/customers/{customer}/search")
def search(customer: str, q: str) -> list[str]:
    with transaction() as db:
        if not is_customer(db, customer):
            raise HTTPException(404, "there is no such customer")
    try:
        index = follow_index(customer).wait(timeout=30).loaded
    except TimeoutError:
        raise HTTPException(503, "the index is not ready yet") from None
    (wanted,) = encode([q])
    scores = {
        title: sum(weight * vector.get(word, 0) for word, weight in wanted.items())
        for title, vector in index.items()
    }
    return [title for title, score in Counter(scores).most_common(3) if score > 0]


@web.delete("/customers/{customer}")
def delete_customer(customer: str) -> None:
    with transaction() as db:
        db.execute("DELETE FROM customers WHERE name = ?", [customer])
        db.execute("DELETE FROM documents WHERE customer = ?", [customer])
        outbox.add(db, clean_up.call(customer))
