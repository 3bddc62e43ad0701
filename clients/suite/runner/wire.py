"""Just enough HTTP/1.1 for a mock server and a proxy on 127.0.0.1."""

import asyncio
import socket
import ssl
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass

HOST = "127.0.0.1"
# The errors raised when the peer has disconnected.
GONE = (OSError, asyncio.IncompleteReadError)


@dataclass
class Message:
    """A request or a response. `words` is its first line, split; `raw` is the whole message."""

    words: list[str]
    headers: dict[str, str]
    body: bytes
    raw: bytes


async def read_message(reader: StreamReader) -> Message:
    head = await reader.readuntil(b"\r\n\r\n")
    first, *lines = head.decode("latin-1").split("\r\n")[:-2]
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip()
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    if headers.get("transfer-encoding") != "chunked":
        body = await reader.readexactly(int(headers.get("content-length", 0)))
        return Message(first.split(" "), headers, body, head + body)
    raw = [head]
    chunks: list[bytes] = []
    while True:
        size = await reader.readuntil(b"\r\n")
        chunk = await reader.readexactly(int(size, 16) + 2)
        raw += [size, chunk]
        if len(chunk) == 2:
            return Message(first.split(" "), headers, b"".join(chunks), b"".join(raw))
        chunks.append(chunk[:-2])


@asynccontextmanager
async def listening(
    serve: Callable[[StreamReader, StreamWriter], Awaitable[None]],
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[str]:
    """Yields the address. A connection is closed when `serve` returns or the block ends."""
    tasks: set[asyncio.Task[None]] = set()

    async def serve_and_close(reader: StreamReader, writer: StreamWriter) -> None:
        try:
            with suppress(*GONE):
                await serve(reader, writer)
        finally:
            writer.close()

    def accept(reader: StreamReader, writer: StreamWriter) -> None:
        task = asyncio.create_task(serve_and_close(reader, writer))
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    server = await asyncio.start_server(accept, HOST, 0, ssl=tls)
    try:
        yield f"{'https' if tls else 'http'}://{HOST}:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@contextmanager
def refusing() -> Iterator[str]:
    """An address that refuses connections. Its port is bound, so nothing else can listen there."""
    with socket.socket() as held:
        held.bind((HOST, 0))
        yield f"http://{HOST}:{held.getsockname()[1]}"
