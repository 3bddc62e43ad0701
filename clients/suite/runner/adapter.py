"""A language's adapter: it takes a step and returns the client's result."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from .language import Language
from .processes import TIMEOUT, Program, started
from .report import Failure, expect, shown


class Adapter:
    def __init__(self, program: Program) -> None:
        self.program = program

    async def do(self, step: dict[str, Any], timeout: int = TIMEOUT) -> dict[str, Any]:
        steps, lines = self.program.process.stdin, self.program.process.stdout
        assert steps and lines
        line = b""
        try:
            async with asyncio.timeout(timeout):
                # An adapter that has exited is detected by its missing output line.
                with suppress(ConnectionError):
                    steps.write(json.dumps(step).encode() + b"\n")
                    await steps.drain()
                line = await lines.readline()
            seen = json.loads(line)
            if isinstance(seen, dict):
                return seen
            fault = f"wrote {shown(seen)}, which is not an object"
        except TimeoutError:
            fault = f"wrote nothing within {timeout} s"
        except ValueError:
            fault = f"wrote {line[:500]!r}, which is not JSON" if line else "exited"
        raise Failure(f"the adapter {fault}, at {shown(step)}\n{self.program.output()}")

    async def returns(self, step: dict[str, Any]) -> Any:
        """Runs a step that must succeed."""
        seen = await self.do(step)
        if seen.get("error"):
            expect(f"the step {shown(step)[:300]}", "no error", seen)
        return seen.get("returns")

    async def connect(self, addresses: list[str], **options: Any) -> None:
        """By default, the client gets timeouts that even a slow machine cannot reach."""
        hour = 3_600_000
        defaults = {"deadline_ms": hour, "try_timeout_ms": hour, **options}
        given = {name: value for name, value in defaults.items() if value is not None}
        await self.returns({"do": "connect", "addresses": addresses, **given})


@asynccontextmanager
async def adapter_of(language: Language) -> AsyncIterator[Adapter]:
    arguments = [str(language.program), "adapter"]
    async with started(arguments, language.work, language.settings(), interactive=True) as program:
        yield Adapter(program)
