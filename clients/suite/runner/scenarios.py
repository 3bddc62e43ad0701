"""Runs the scenarios in scenarios.json concurrently."""

import asyncio
import json
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any

from . import SUITE
from .adapter import Adapter, adapter_of
from .language import Language
from .patterns import Matcher, expand
from .report import Failure, Report, shown
from .stage import Certificates, Stage

ADAPTERS = 10
# The fields of a step that are for the runner, not the adapter.
SCRIPT = {"asks", "server", "then", "sees", "logs", "not_before_ms", "may_be_unsupported", "push"}
# The factors by which a scenario's time limits grow each time the machine stalls.
STRETCHES = [1, 4, 16]

# In seconds. A step takes at most 5, or 64 with the largest factor.
STEP_TIMEOUT = 180


class Stalled(Failure):
    """A short time limit expired before the server had sent its replies, which proves nothing."""


def load() -> list[dict[str, Any]]:
    content = json.loads((SUITE / "scenarios.json").read_text(encoding="utf-8"))
    return [expand(scenario, content["names"]) for scenario in content["scenarios"]]


async def play_all(language: Language, scenarios: list[dict[str, Any]], report: Report) -> None:
    certificates = Certificates(language.work.parent / f"certificates-{language.name}")
    if not await report.test(f"{language.name} certificates", certificates.make(language.binary)):
        return
    waiting = list(scenarios)
    passed = []

    async def play_with_one_adapter(servers: AsyncExitStack) -> None:
        async with AsyncExitStack() as stack:
            player = Player(language, certificates, servers, stack)
            while waiting:
                scenario = waiting.pop(0)
                if await report.test(f"{language.name}: {scenario['name']}", player.play(scenario)):
                    passed.append(scenario)

    # Ports stay bound until all adapters exit, so no client reaches another scenario's server.
    async with AsyncExitStack() as servers, asyncio.TaskGroup() as group:
        for _ in range(ADAPTERS):
            group.create_task(play_with_one_adapter(servers))
    report.say(f"{language.name} scenarios: {len(passed)} of {len(scenarios)}")


class Player:
    """Runs scenarios in sequence, reusing one adapter until a scenario fails."""

    def __init__(
        self,
        language: Language,
        certificates: Certificates,
        servers: AsyncExitStack,
        stack: AsyncExitStack,
    ) -> None:
        self.language = language
        self.certificates = certificates
        self.servers = servers
        self.stack = stack
        self.adapter: Adapter | None = None

    async def play(self, scenario: dict[str, Any]) -> str | None:
        for stretch in STRETCHES:
            self.adapter = self.adapter or await self.stack.enter_async_context(
                adapter_of(self.language)
            )
            try:
                await self.play_once(self.adapter, scenario, stretch)
                break
            except Exception as error:
                # The adapter may be in the middle of a step.
                self.adapter = None
                await self.stack.aclose()
                if not isinstance(error, Stalled) or stretch == STRETCHES[-1]:
                    raise
        return f"the machine stalled; passed with {stretch}x time limits" if stretch > 1 else None

    async def play_once(self, adapter: Adapter, scenario: dict[str, Any], stretch: int) -> None:
        stage = Stage(Matcher())
        kinds = scenario.get("servers", ["plain"])
        addresses = await stage.open(kinds, self.certificates, self.servers)
        options = stretched(scenario.get("connect", {}), stretch)
        if "ca_file" in options:
            options["ca_file"] = str(self.certificates.authority)
        await adapter.connect(addresses, **options)
        for number, given in enumerate(scenario["steps"], start=1):
            step = stretched(given, stretch)
            try:
                await play_step(adapter, stage, step)
            except Failure as failure:
                limit_ms = step.get("cancel_after_ms") or options.get("deadline_ms")
                kind = Stalled if limit_ms and was_late(stage, limit_ms / 2000) else Failure
                raise kind(f"step {number} ({step['do']}), {failure}") from None


def stretched(members: dict[str, Any], stretch: int) -> dict[str, Any]:
    limits = [name for name in ("deadline_ms", "cancel_after_ms") if members.get(name)]
    return {**members, **{name: members[name] * stretch for name in limits}}


def was_late(stage: Stage, seconds: float) -> bool:
    """Whether the server had not received all expected requests in time, without any fault."""
    played = time.monotonic() if stage.replies_left() else stage.played
    return not stage.fault.done() and played - stage.began > seconds


async def wait_until(stage: Stage, is_reached: Callable[[], bool], what: str) -> None:
    end = time.monotonic() + STEP_TIMEOUT
    while not (stage.fault.done() or is_reached()):
        if time.monotonic() > end:
            raise Failure(f"timed out waiting until {what}")
        await asyncio.sleep(0.01)
    if stage.fault.done():
        raise stage.fault.result()


async def play_step(adapter: Adapter, stage: Stage, step: dict[str, Any]) -> None:
    stage.begin(step)
    log_start = adapter.program.output_bytes()
    if "push" in step:
        stage.push(step["push"])
    if step["do"] == "idle":
        await wait_until(stage, lambda: not stage.replies_left(), "the client reconnects")
        return
    order = {name: value for name, value in step.items() if name not in SCRIPT}
    doing = asyncio.create_task(adapter.do(stage.matcher.filled(order), STEP_TIMEOUT))
    try:
        endings: list[asyncio.Future[Any]] = [doing, stage.fault]
        await asyncio.wait(endings, return_when=asyncio.FIRST_COMPLETED)
    finally:
        doing.cancel()
    if stage.fault.done():
        raise stage.fault.result()
    seen = doing.result()
    if step.get("may_be_unsupported") and seen.get("unsupported"):
        return
    if left := stage.replies_left():
        wanted = stage.tries + left
        raise Failure(f"expected {wanted} requests, got {stage.tries}, then {shown(seen)}")
    # Without `"error": None`, an error would pass when no return value is expected.
    stage.matcher.expect("what the caller got", {"error": None, **step["sees"]}, seen)
    if "logs" in step:
        lines = adapter.program.output(log_start).splitlines()
        stage.matcher.expect("what the client logged", step["logs"], lines)
    if step["do"] == "close":
        await wait_until(stage, lambda: not stage.streams, "the client disconnects")
    took_ms = (time.monotonic() - stage.began) * 1000
    if took_ms < step.get("not_before_ms", 0):
        raise Failure(f"expected at least {step['not_before_ms']} ms, took {took_ms:.0f}")
