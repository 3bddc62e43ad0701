"""A real server, on a port that the system chooses."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .language import Modules
from .processes import TIMEOUT, Program, started
from .report import Failure
from .wire import HOST, read_message

# A stalled machine must not look like a faulty handler or a slow client.
SETTINGS = {
    "QUOKKA_HANDLERS__PROCESSES": "1",
    "QUOKKA_HANDLERS__TIME_LIMIT": "1m",
    "QUOKKA_LIMITS__HEADER_TIMEOUT": "10m",
    "QUOKKA_LIMITS__BODY_TIMEOUT": "10m",
    "QUOKKA_LIMITS__IDLE_TIMEOUT": "1h",
    "QUOKKA_STORAGE__SHARDS": "4",
    "QUOKKA_LOG__LEVEL": "warn",
}


@dataclass
class Node:
    program: Program
    port: int

    @property
    def address(self) -> str:
        return f"http://{HOST}:{self.port}"

    async def get(self, target: str) -> Any:
        """Reads without using any of the clients under test."""
        reader, writer = await asyncio.open_connection(HOST, self.port)
        try:
            writer.write(f"GET {target} HTTP/1.1\r\nhost: {HOST}\r\n\r\n".encode())
            answer = await read_message(reader)
        finally:
            writer.close()
        if answer.words[1] != "200":
            raise Failure(f"GET {target} returned {answer.body.decode()}")
        return json.loads(answer.body)


@asynccontextmanager
async def serving(binary: Path, database: Path, modules: Modules) -> AsyncIterator[Node]:
    arguments = ["serve", "--listen", f"{HOST}:0", "--storage", f"sqlite:{database}"]
    command: list[str | Path] = [binary, *arguments, *modules.arguments()]
    async with started(command, database.parent, SETTINGS) as program:
        for _ in range(TIMEOUT * 20):
            if found := re.search(r"quokka listens on http://[\d.]+:(\d+)\s", program.output()):
                break
            if program.process.returncode is not None:
                break
            await asyncio.sleep(0.05)
        if not found:
            raise Failure(f"the server did not start:\n{program.output()}")
        yield Node(program, int(found[1]))
