"""A language's adapter: a step goes in, and what the client saw comes out."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from .language import Language
from .processes import PATIENCE, Program, started
from .report import Failure, demand, shown


class Adapter:
    def __init__(self, program: Program) -> None:
        self.program = program

    async def do(self, step: dict[str, Any], patience: int = PATIENCE) -> dict[str, Any]:
        steps, lines = self.program.process.stdin, self.program.process.stdout
        assert steps and lines
        line = b""
        try:
            async with asyncio.timeout(patience):
                # An adapter that has ended is told by its missing line.
                with suppress(ConnectionError):
                    steps.write(json.dumps(step).encode() + b"\n")
                    await steps.drain()
                line = await lines.readline()
            seen = json.loads(line)
            if isinstance(seen, dict):
                return seen
            fault = f"wrote {shown(seen)}, which is no object"
        except TimeoutError:
            fault = f"has written nothing after {patience} s"
        except ValueError:
            fault = f"wrote {line[:500]!r}, which is no JSON" if line else "has ended"
        raise Failure(f"the adapter {fault}, at {shown(step)}\n{self.program.output()}")

    async def returns(self, step: dict[str, Any]) -> Any:
        """Does a step that has to work."""
        seen = await self.do(step)
        if seen.get("error"):
            demand(f"the step {shown(step)[:300]}", "no error", seen)
        return seen.get("returns")

    async def connect(self, addresses: list[str], **options: Any) -> None:
        """Unless it is told otherwise, the client has more time than a slow machine can use up."""
        hour = 3_600_000
        patient = {"deadline_ms": hour, "try_timeout_ms": hour, **options}
        given = {name: value for name, value in patient.items() if value is not None}
        await self.returns({"do": "connect", "addresses": addresses, **given})


@asynccontextmanager
async def adapter_of(language: Language) -> AsyncIterator[Adapter]:
    arguments = [str(language.program), "adapter"]
    async with started(arguments, language.work, language.settings(), converses=True) as program:
        yield Adapter(program)
