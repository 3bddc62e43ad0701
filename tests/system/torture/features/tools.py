"""`quokka verify` and `quokka replay` find no fault at the end of a run."""

import asyncio

import model
from history import Record
from plants import damages

LISTS = ["tools"]


async def observe(me):
    node = me.cluster.nodes[0]
    _, usage = await node.run("verify", "--help")
    verify = ["verify", "--views"] if "--views" in usage else ["verify"]
    # The responses of the modelled types name their build, so they differ in a replay.
    replay = ["replay", *model.MIGRATED]
    ended = await asyncio.gather(node.run(*verify), node.run(*replay))
    me.history.tools[:] = [
        Record(name=name, code=code, output=output[-2000:])
        for name, (code, output) in zip(("verify", "replay"), ended)
    ]


def check(history, events, report):
    for tool in history.tools:
        if tool.code != 0:
            report(tool.name, tool.output)


@damages("verify", "replay")
async def changed_event(me):
    commands = [me.draft(payer, "touch") for payer in model.PAYERS[:2]]
    await me.submit(commands)
    ids = tuple(command[3] for command in commands)
    await me.cluster.engine.rows(
        f"UPDATE payer SET response = '1', bundle_size = 3 WHERE command_id IN {ids}"
    )
