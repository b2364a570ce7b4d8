"""A support agent that calls a model and its tools, and asks a person before a refund.

chat.py is its web application. Start a worker in this folder:

coord worker start -A agent -c 100
"""

from dataclasses import dataclass

import model
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from coord.workers import App, AsyncFlow, Limit, NoRetry, Outbox, Retry

TURNS_MAX = 5


class Base(DeclarativeBase):
    """The base of all tables."""


class Chat(Base):
    """A customer's request to the agent."""

    __tablename__ = "chats"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    job_id: Mapped[str] = mapped_column(default="")


@dataclass
class Reply:
    """The result of one model call."""

    text: str = ""
    tool: model.ToolCall | None = None


@dataclass
class Notice:
    """An item of the agent's stream: the job of a model call, or a question for the customer."""

    turn: int
    call_id: str = ""
    question: str = ""


engine = create_async_engine("sqlite+aiosqlite:///chats.db")
sessions = async_sessionmaker(engine)
app = App()
outbox = Outbox(app, database=engine)
outbox.define_table(Base.metadata)
app.declare_limit("model.*", Limit(concurrency=2, rate=60, period="1m"))


# The tokens must be kept for as long as their chat, which may wait a day in each turn.
@app.job(limits="model.{customer}", retry_for="10m", progress_timeout=120, result_ttl="7d")
async def ask_model(flow: AsyncFlow, customer: str, history: list[str]) -> Reply:
    return await flow.step(stream_reply, flow, history)


async def stream_reply(flow: AsyncFlow, history: list[str]) -> Reply:
    reply = Reply()
    flow.emit("")  # clears an earlier attempt, even if this one has no text
    async for part in model.complete(history):
        if flow.cancelled:
            raise Retry("stopped")  # a returned reply would count as complete
        if isinstance(part, str):
            flow.emit(part)
            reply.text += part
        else:
            reply.tool = part
    return reply


async def run_tool(flow: AsyncFlow, tool: model.ToolCall) -> str:
    return await model.use_tool(tool, idempotency_key=flow.key)


@app.job(retry_for="10m")
async def support(flow: AsyncFlow, customer: str, request: str) -> str:
    history = [request]
    for turn in range(TURNS_MAX):
        call = await ask_model.enqueue_async(customer, history)
        await flow.step(flow.emit, Notice(turn, call_id=call.id))
        reply = await call.result()
        if reply.tool is None:
            return reply.text
        is_allowed = True
        if reply.tool.name == "refund":
            await flow.step(flow.emit, Notice(turn, question=f"Refund order {reply.tool.order}?"))
            is_allowed = await flow.wait(f"answer.{turn}", bool, days=1, default=False)
        result = await flow.step(run_tool, flow, reply.tool) if is_allowed else "declined"
        history = [*history, reply.text, f"{reply.tool.name}: {result}"]
    raise NoRetry(f"no answer after {TURNS_MAX} turns")
