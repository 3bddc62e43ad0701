"""Measures how much longer a command takes through a client than through its HTTP library alone.

A mock server treats both the same. A real one would commit the client's commands but only replay
the bare request, whose id never changes.
"""

from asyncio import StreamReader, StreamWriter
from statistics import median

from . import replies
from .adapter import adapter_of
from .language import Language
from .report import expect
from .wire import listening, read_message

# Enough for connections to open and JIT compilers to warm up.
WARM_UP = 3000
COUNT = 10_000
ANSWER = {
    "entity_type": "account",
    "entity_id": "alice",
    "version": 7,
    "command_id": "3f2b8c1e-5d47-4a9b-8e60-1c7d9a2f4b35",
    "response": {"balance": 100},
    "token": "s_AQAvAgBhY2NvdW50nz8pPcmJ",
}


async def measure(language: Language) -> str:
    answer = replies.answer({"body": ANSWER}, [])
    requests = 0

    async def serve(reader: StreamReader, writer: StreamWriter) -> None:
        nonlocal requests
        while True:
            await read_message(reader)
            requests += 1
            writer.write(answer)

    async with listening(serve) as address, adapter_of(language) as adapter:
        await adapter.connect([address])
        await adapter.returns({"do": "measure", "address": address, "count": WARM_UP})
        requests = 0
        times = await adapter.returns({"do": "measure", "address": address, "count": COUNT})
    expect("the number of requests", 2 * COUNT, requests)
    client, bare = (median(times[name]) / 1000 for name in ("client_ns", "bare_ns"))
    return f"adds {client - bare:.0f} µs (medians of {COUNT}: client {client:.0f}, bare {bare:.0f})"
