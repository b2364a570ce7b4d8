"""An async FastAPI application that counts the words of uploaded documents in the background.

pip install fastapi uvicorn 'sqlalchemy[asyncio]' aiosqlite
uvicorn documents:web
coord dev -A documents
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from coord.workers import App, Outbox


class Base(DeclarativeBase):
    """The base of all tables."""


class Document(Base):
    """An uploaded file, and the result of its job."""

    __tablename__ = "documents"
    id: Mapped[int] = mapped_column(primary_key=True)
    content: Mapped[bytes]
    words: Mapped[int | None]


engine = create_async_engine(os.getenv("DATABASE_URL", "sqlite+aiosqlite:///documents.db"))
sessions = async_sessionmaker(engine)
jobs = App()
outbox = Outbox(jobs, database=engine)
outbox.define_table(Base.metadata)


@jobs.job
async def count_words(document_id: int) -> None:
    async with sessions.begin() as session:
        document = await session.get_one(Document, document_id)
        document.words = len(document.content.split())


@asynccontextmanager
async def lifespan(web: FastAPI) -> AsyncIterator[None]:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with jobs.lifespan():
        yield
    await engine.dispose()


web = FastAPI(lifespan=lifespan)


@web.post("/documents")
async def upload(request: Request) -> int:
    document = Document(content=await request.body())
    async with sessions.begin() as session:
        session.add(document)
        await session.flush()  # assigns document.id
        await outbox.add_async(session, count_words.call(document.id))
        return document.id


@web.get("/documents/{document_id}/words")
async def words(document_id: int) -> int | None:
    async with sessions() as session:
        document = await session.get(Document, document_id)
        return document.words if document else None
