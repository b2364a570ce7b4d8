"""A stand-in for a language model and its tools. Replace it with your provider's client."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass

TOKEN_S = 0.1


@dataclass
class ToolCall:
    """A tool that the model wants to use."""

    name: str
    order: int


async def complete(history: list[str]) -> AsyncIterator[str | ToolCall]:
    """Yield the tokens of the next reply, and then its tool call, if it has one."""
    tool = None
    match history[-1]:
        case "look_up: broken":
            text = "I will refund it."
            tool = ToolCall("refund", 17)
        case "refund: done":
            text = "You have been refunded."
        case "refund: declined":
            text = "I have refunded nothing."
        case _:
            text = "Let me check."
            tool = ToolCall("look_up", 17)
    for position, word in enumerate(text.split()):
        await asyncio.sleep(TOKEN_S)
        yield f" {word}" if position else word
    if tool is not None:
        yield tool


async def use_tool(tool: ToolCall, idempotency_key: str) -> str:
    """Return the result of a tool. A real service would ignore a repeated key."""
    print(f"{tool.name} of order {tool.order}, with the key {idempotency_key}")
    return "broken" if tool.name == "look_up" else "done"
