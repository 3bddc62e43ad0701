"""Sends real commands to real nodes while connections are cut and a node is killed."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

from . import SUITE
from .adapter import adapter_of
from .audit import Audit
from .language import Language, Modules
from .node import SETTINGS, Node, serving
from .processes import run
from .proxy import CUTS, Proxy
from .report import Failure, expect
from .wire import listening
from .workload import ACCOUNTS, COMMANDS, Workload

# 4,000 single commands use over 1,000 connections, and each kind of cut hits one in 15.
CUTS_MIN = 60


async def run_fault_test(language: Language) -> str:
    database = language.work.parent / f"truth-{language.name}.sqlite"
    modules = Modules.of(SUITE)
    proxy = Proxy(kill_after=COMMANDS // 2)
    async with AsyncExitStack() as stack:
        nodes, addresses = [], []
        for _ in range(2):
            # The view is built afterwards in one pass, which is much faster.
            server = serving(language.binary, database, Modules(modules.entities))
            nodes.append(await stack.enter_async_context(server))
            entrance = listening(partial(proxy.serve, nodes[-1]))
            addresses.append(await stack.enter_async_context(entrance))
        audit, token = await send_and_follow(language, addresses, nodes, proxy)
    check_faults(proxy, audit)
    async with serving(language.binary, database, modules) as node:
        await read_balances(language, node, token, audit)
    replay = ["replay", "--storage", f"sqlite:{database}", "--entities", str(modules.entities)]
    await run([language.binary, *replay], language.work, SETTINGS)
    return (
        f"{COMMANDS} commands, {proxy.cuts.total()} connections cut, a node killed, "
        f"{audit.replayed} responses replayed: all consistent"
    )


async def send_and_follow(
    language: Language, addresses: list[str], nodes: list[Node], proxy: Proxy
) -> tuple[Audit, str]:
    """Returns the audit and the follower's last token."""
    steps = Workload().steps
    async with adapter_of(language) as sender, adapter_of(language) as follower:
        await sender.connect(addresses)
        await follower.connect(addresses[::-1])
        count = sum(len(step.accepted()) for step in steps)
        follow = {"do": "follow", "types": ["account"], "count": count}
        following = asyncio.create_task(follower.returns(follow))
        try:
            results = [(step, await sender.do(step.for_adapter())) for step in steps]
            survivor = next(node for node in nodes if node is not proxy.killed)
            audit = Audit({account: await history(survivor, account) for account in ACCOUNTS})
            # Check this first, because the follower waits forever if an event is missing.
            audit.check_steps(results)
            followed = await following
        finally:
            following.cancel()
            await asyncio.gather(following, return_exceptions=True)
    audit.check_follower(followed["events"])
    return audit, followed["next"]


async def read_balances(language: Language, node: Node, token: str, audit: Audit) -> None:
    async with adapter_of(language) as reader:
        await reader.connect([node.address])
        documents = {}
        for account in ACCOUNTS:
            documents[account] = await reader.returns({"do": "get", "entity_id": account})
        query = {"do": "query", "order": "-balance", "limit": 3, "min": token}
        audit.check_balances(documents, await reader.returns(query))


async def history(node: Node, account: str) -> list[Any]:
    events: list[Any] = []
    path = f"/v1/entities/account/{account}/events?limit=1000"
    while page := (await node.get(f"{path}&after={len(events)}"))["events"]:
        events += page
    return events


def check_faults(proxy: Proxy, audit: Audit) -> None:
    """Checks that enough faults were injected for the run to be meaningful."""
    expect("nodes that were sent commands", 2, len(proxy.forwarded))
    expect("whether a node was killed", True, proxy.killed is not None)
    for cut in CUTS:
        if proxy.cuts[cut] < CUTS_MIN:
            raise Failure(f"expected at least {CUTS_MIN} cuts {cut}, got {proxy.cuts[cut]}")
    if not audit.replayed:
        raise Failure("responses were lost, but the client reported no replay")
