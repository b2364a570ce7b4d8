"""The web application of the agent. It streams each chat to the browser as server-sent events.

pip install fastapi uvicorn 'sqlalchemy[asyncio]' aiosqlite
uvicorn chat:web --timeout-graceful-shutdown 1

Without that timeout, uvicorn does not stop while a browser follows a chat.
"""

import json
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Annotated

from agent import Base, Chat, Notice, app, engine, outbox, sessions, support
from fastapi import Cookie, Depends, FastAPI, Header, HTTPException
from fastapi.responses import FileResponse, StreamingResponse

from coord import Refused, Unavailable
from coord.workers import AsyncJobHandle, JobFailed, NotRelayed, UnknownJob

log = logging.getLogger(__name__)


@asynccontextmanager
async def lifespan(web: FastAPI) -> AsyncIterator[None]:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with app.lifespan():
        yield
    await engine.dispose()


web = FastAPI(lifespan=lifespan)


async def current_customer(customer: Annotated[str, Cookie()] = "guest") -> str:
    """Trust a cookie. Replace this with your application's login."""
    return customer


Customer = Annotated[str, Depends(current_customer)]


async def find_own_chat(chat_id: int, customer: Customer) -> Chat:
    async with sessions() as session:
        chat = await session.get(Chat, chat_id)
    if chat is None or chat.customer != customer:
        raise HTTPException(404)
    return chat


OwnChat = Annotated[Chat, Depends(find_own_chat)]


@web.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("chat.html"))


@web.post("/chats")
async def start_chat(request: str, customer: Customer) -> int:
    chat = Chat(customer=customer)
    async with sessions.begin() as session:
        session.add(chat)
        await session.flush()  # assigns chat.id
        chat.job_id = (await outbox.add_async(session, support.call(customer, request))).id
        return chat.id


@web.get("/chats/{chat_id}/events")
async def events(
    chat: OwnChat, last_event_id: Annotated[str, Header(pattern=r"^[0-9]{1,9}-[0-9]{1,9}$")] = "0-0"
) -> StreamingResponse:
    notice_offset, token_offset = map(int, last_event_id.split("-"))
    body = follow_to_end(chat.job_id, notice_offset, token_offset)
    return StreamingResponse(body, media_type="text/event-stream")


async def follow_to_end(job_id: str, notice_offset: int, token_offset: int) -> AsyncIterator[str]:
    """Yield the events of a chat, and then the event "end", which tells the browser to stop."""
    try:
        job = await app.handle_async(job_id)
        async for event in follow(job, notice_offset, token_offset):
            yield event
        state = "done"
    except (NotRelayed, Unavailable) as error:
        # A browser reconnects after an incomplete response, but not after an error status.
        log.warning("cannot follow a chat now: %s", error)
        return
    except JobFailed as error:
        state = error.ending.state.label
    except UnknownJob:
        state = "expired"
    yield f"event: end\ndata: {state}\n\n"


async def follow(
    job: AsyncJobHandle[str], notice_offset: int, token_offset: int
) -> AsyncIterator[str]:
    async for item in job.stream(kind=Notice, offset=notice_offset):
        notice = item.value
        if notice.question:
            yield format_event(f"{item.offset + 1}-0", turn=notice.turn, question=notice.question)
        else:
            call = await app.handle_async(notice.call_id)
            with suppress(JobFailed, UnknownJob):  # the agent's stream tells how the chat ends
                async for token in call.stream(offset=token_offset):
                    resume_at = f"{item.offset}-{token.offset + 1}"
                    yield format_event(
                        resume_at, turn=notice.turn, index=token.index, text=token.value
                    )
        token_offset = 0


def format_event(resume_at: str, **data: object) -> str:
    return f"id: {resume_at}\ndata: {json.dumps(data)}\n\n"


@web.post("/chats/{chat_id}/answers/{turn}", status_code=204)
async def answer(chat: OwnChat, turn: int, allow: bool) -> None:
    try:
        job = await app.handle_async(chat.job_id)
        await job.signal(f"answer.{turn}", allow, idempotency_key=f"answer.{turn}")
    except Refused, UnknownJob:
        raise HTTPException(409, "the chat is not running") from None


@web.post("/chats/{chat_id}/cancel", status_code=204)
async def cancel(chat: OwnChat) -> None:
    with suppress(UnknownJob):  # long finished
        jobs = await app.store()
        await jobs.cancel(chat.job_id)
