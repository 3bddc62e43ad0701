"""What passed and what failed."""

import asyncio
import json
import textwrap
import time
import traceback
from collections.abc import Awaitable
from typing import Any


class Failure(Exception):
    """A test failed. The message gives the expected and the actual value."""


def shown(value: Any) -> str:
    """A value as JSON, short enough for a message."""
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= 1500 else text[:1500] + "…"


def expect(what: str, wanted: Any, seen: Any) -> None:
    if wanted != seen:
        raise Failure(f"{what}\n  expected: {shown(wanted)}\n  actual:   {shown(seen)}")


class Report:
    def __init__(self) -> None:
        self.passed = 0
        self.failed = 0
        self.began = time.monotonic()

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:4.0f} s  {text}", flush=True)

    def fail(self, name: str, reason: str) -> None:
        self.failed += 1
        self.say(f"FAILED {name}\n{textwrap.indent(reason.rstrip(), ' ' * 8)}")

    async def test(self, name: str, test: Awaitable[str | None]) -> bool:
        """Runs a test and returns whether it passed. One that returns no remark passes silently."""
        try:
            remark = await test
        except asyncio.CancelledError:
            self.say(f"interrupted: {name}")
            raise
        except Exception as error:
            # Anything but a `Failure` is a bug in the runner, or unexpected output.
            reason = str(error) if isinstance(error, Failure) else traceback.format_exc()
            self.fail(name, reason)
            return False
        self.passed += 1
        if remark:
            self.say(f"{name}: {remark}")
        return True
