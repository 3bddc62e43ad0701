"""The faults, one function each. What a function returns is recorded with the fault."""

import asyncio
import pathlib
import signal
import sqlite3

import model
from client import Client
from databases import GONE

GRACE = 13  # seconds that a node may take to stop; `shutdown.grace` is 10
APPEND = r"\(committed_at,"


# Nodes


async def kill_node(storm):
    number = storm.any_node()
    node = storm.cluster.nodes[number]
    async with node.turn:
        if not storm.is_over:
            node.is_wanted = False
            await node.kill()
            await storm.sleep(0, 2.5)
            node.is_wanted = True
            await asyncio.sleep(0.3)
    return {"node": number}


async def freeze_node(storm):
    number = storm.any_node()
    node = storm.cluster.nodes[number]
    async with node.turn:
        if not storm.is_over:
            node.send(signal.SIGSTOP)
            await storm.sleep(0.05, storm.random.choice([0.4, 2, 9]))
            node.send(signal.SIGCONT)
    return {"node": number}


async def freeze_at_statement(storm):
    """Freezes the first node that sends the statement of a critical step, and may then kill it."""
    pattern = storm.random.choice(storm.statements())
    relay, entry = storm.cluster.relay, {"pattern": pattern}
    if storm.trap_turn.locked():
        return entry
    async with storm.trap_turn:
        number = await relay.trap(pattern, lambda: storm.sleep(4, 4))
        node = None if number is None else storm.cluster.nodes[number]
        is_caught = node and not node.turn.locked()
        if is_caught:
            await node.turn.acquire()
            node.send(signal.SIGSTOP)
        await relay.release()
    if is_caught:
        seconds = storm.random.choice([0.1, 3, 6, 9])
        await storm.sleep(seconds, seconds)
        if storm.random.random() < 0.25:
            await node.kill()
        node.send(signal.SIGCONT)
        node.turn.release()
    return {**entry, "node": number}


async def stop_node(storm):
    """The node must exit in time, and without an error unless another fault overlaps."""
    number = storm.any_node()
    node, history = storm.cluster.nodes[number], storm.history
    async with node.turn:
        lives, _, _ = await Client(storm.cluster, "look").request(
            number, "GET", "/health/live", timeout=1
        )
        if storm.is_over or lives != 200:
            return {"node": number}
        node.is_wanted, began = False, history.now()
        node.process.terminate()
        while node.is_running() and history.now() < began + GRACE * (history.patience + 1):
            await asyncio.sleep(0.02)
        took = history.now() - began
        await node.kill()
        others = [
            fault["kind"]
            for fault in history.faults
            if fault["kind"] not in ("stop_node", "reload_handlers")
            and (fault["ended"] or began) > began - 1
        ]
        outcome = node.process.returncode
        if took > GRACE * history.patience or (outcome != 0 and not others):
            history.problem(
                "shutdown",
                f"node {number}: signalled at {began:.1f} s, exited with {outcome} after "
                f"{took:.1f} s; concurrent faults: {others}",
            )
        await storm.sleep(0, 1.5)
        node.is_wanted = True
        await asyncio.sleep(0.3)
    return {"node": number}


async def reload_handlers(storm):
    """Reloads under load, sometimes after broken handlers, whose reload must fail."""
    number = storm.any_node()
    node, me = storm.cluster.nodes[number], Client(storm.cluster, "reload")
    async with node.turn:
        for fault in ["\nexport const = 5;", ""] if storm.random.random() < 0.3 else [""]:
            node.write_handlers(fault)
            status, text, _ = await me.request(
                number, "POST", "/v1/admin/handlers/reload", timeout=8
            )
            if fault and status == 200:
                storm.history.problem(
                    "reload", f"node {number}: broken handlers were loaded: {text[:200]}"
                )
    return {"node": number}


# The network


async def disrupt_writes(storm):
    """Drops, truncates or delays a node's next writes or their responses."""
    number, seconds = storm.any_node(), storm.random.choice([0.3, 1, 4, 9])
    fate = storm.random.choice(
        ["before", "half", "at", "at", "after", "after", "slow", "late", "stump"]
    )
    pattern = storm.random.choice(
        [APPEND, APPEND, APPEND, "quokka_tasks", "quokka_(?!tasks|append|barrier)"]
    )
    for _ in range(storm.random.choice([1, 3, 6])):
        await storm.cluster.relay.order(f"db{number}", pattern=pattern, fate=fate, seconds=seconds)
    await storm.sleep(seconds, seconds)
    return {"node": number, "fate": fate}


async def hold(storm, route="db"):
    number, seconds = storm.any_node(), storm.random.choice([0.3, 1, 4, 9])
    sides = storm.random.choice([["up"], ["down"], ["up", "down"]])
    await storm.cluster.relay.order(f"{route}{number}", hold=sides, seconds=seconds)
    await storm.sleep(seconds, seconds)
    await storm.cluster.relay.order(f"{route}{number}", heal=True)
    return {"node": number, "sides": sides}


async def cut(storm, route="db"):
    number = storm.any_node()
    await storm.cluster.relay.order(f"{route}{number}", cut=True)
    return {"node": number}


async def partition_nodes(storm):
    """Blocks or breaks the connections from the other nodes to one node."""
    return await (cut if storm.random.random() < 0.25 else hold)(storm, "peer")


async def partition_replica(storm):
    """The replica becomes unreachable, or its connections break."""
    if storm.random.random() < 0.4:
        await storm.cluster.relay.order("replica", cut=True)
        return
    seconds = storm.random.choice([0.3, 1, 4, 9])
    await storm.cluster.relay.order("replica", hold=["up", "down"], seconds=seconds)
    await storm.sleep(seconds, seconds)
    await storm.cluster.relay.order("replica", heal=True)


# Vitess


async def kill_tablet(storm):
    return await kill_in_vitess(storm, f"{storm.random.choice(storm.engine.SHARDS)}/vttablet")


async def kill_gate(storm):
    return await kill_in_vitess(storm, "vtgate")


async def kill_in_vitess(storm, process):
    async with storm.database_turn:
        await asyncio.to_thread(storm.engine.tool, "crash", process)
        await storm.sleep(0, storm.random.choice([0.1, 1]))
        await asyncio.to_thread(storm.engine.tool, "restart", process)
        await storm.sleep(2, 4)  # lets two-phase commits resume
    return {"process": process}


# The database


async def kill_database(storm):
    async with storm.database_turn:
        if not storm.is_over:
            await crash(storm)
            await storm.sleep(0, storm.random.choice([0.1, 3, 12]))
            await asyncio.to_thread(storm.database.primary.start)


async def crash(storm):
    """Kills the primary, often while its disk is slow, so that visible commits are not durable."""
    if storm.random.random() < 0.6:
        set_disk(storm, storm.random.choice([100, 300]))
        await asyncio.sleep(storm.random.uniform(0.3, 1))
    await asyncio.to_thread(storm.database.primary.end, signal.SIGKILL)
    set_disk(storm, 0)


def set_disk(storm, milliseconds):
    pathlib.Path(storm.database.environment["SLOW_SYNC"]).write_text(str(milliseconds))


async def slow_disk(storm):
    set_disk(storm, storm.random.choice([10, 50, 300]))
    await storm.sleep(0.5, 6)
    set_disk(storm, 0)


async def lose_host(storm):
    """Kills the database and a node together, as if they shared a machine."""
    number = storm.any_node()
    node = storm.cluster.nodes[number]
    async with storm.database_turn, node.turn:
        if not storm.is_over:
            node.is_wanted = False
            await asyncio.gather(crash(storm), node.kill())
            await storm.sleep(0, storm.random.choice([0.5, 4, 12]))
            await asyncio.to_thread(storm.database.primary.start)
            node.is_wanted = True
            await asyncio.sleep(0.3)


async def restart_database(storm):
    async with storm.database_turn:
        if not storm.is_over:
            await asyncio.to_thread(storm.database.primary.end)
            await asyncio.to_thread(storm.database.primary.start)


async def freeze_database(storm):
    async with storm.database_turn:
        if not storm.is_over:
            storm.database.primary.send(signal.SIGSTOP)
            await storm.sleep(0.05, storm.random.choice([0.5, 3, 10]))
            storm.database.primary.send(signal.SIGCONT)


async def administer(storm, *statements, timeout=5):
    """Runs statements without the relay. Returns None if the server does not respond."""
    try:
        return await storm.database.primary.run(*statements, timeout=timeout, is_strict=False)
    except GONE:
        return None


async def refuse_writes(storm):
    await administer(storm, "SET GLOBAL read_only = 1")
    await storm.sleep(0.2, 5)
    while await administer(storm, "SET GLOBAL read_only = 0") is None:
        await asyncio.sleep(0.2)


async def sessions(storm):
    rows = await administer(storm, "SHOW PROCESSLIST")
    return [number for number, user, *_ in rows or [] if user == "torture"]


async def kill_connections(storm):
    await administer(
        storm,
        *[f"KILL {number}" for number in await sessions(storm) if storm.random.random() < 0.7],
    )


async def kill_queries(storm):
    """Kills queries repeatedly for a moment, to hit statements at every stage."""
    once = [f"KILL QUERY {number}" for number in await sessions(storm)] + ["DO sleep(0.003)"]
    await administer(storm, *once * storm.random.randrange(5, 60))


async def lock_rows(storm):
    """Another session locks an entity or its whole partition, sometimes beyond the timeout."""
    entity = storm.random.choice(
        [
            f"account/a{storm.random.randrange(8)}",
            *model.POOL[:4],
            "journal/j0",
            *model.PAYERS[:2],
            model.MEMBERS[0],
        ]
    )
    table, entity_id = entity.split("/")
    place = f"entity_id = '{entity_id}'"
    if storm.random.random() < 0.5:
        shard = f"SELECT shard FROM (SELECT shard FROM {table} WHERE {place} LIMIT 1) AS one"
        place = f"shard = ({shard}) AND event_id > 0"
    seconds = storm.random.uniform(0.1, storm.random.choice([0.5, 3, 8]))
    await administer(
        storm,
        "USE torture",
        "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
        "BEGIN",
        f"SELECT COUNT(*) FROM {table} WHERE {place} FOR UPDATE",
        f"DO sleep({seconds})",
        "ROLLBACK",
        timeout=20,
    )


async def lock_file(storm):
    """Another process holds the write lock of the SQLite file."""
    seconds = storm.random.choice([0.2, 1, 4, 8])
    connection = sqlite3.connect(storm.engine.file, timeout=0, isolation_level=None)
    try:
        connection.execute("BEGIN IMMEDIATE")
        await storm.sleep(seconds, seconds)
        connection.execute("ROLLBACK")
    except sqlite3.OperationalError:  # the server holds the lock
        pass
    finally:
        connection.close()


# Relative frequencies.
OF_NODES = {kill_node: 5, freeze_node: 5, stop_node: 3, reload_handlers: 3}
OF_RELAY = {disrupt_writes: 12, hold: 4, cut: 3, freeze_at_statement: 12}
OF_SERVER = {
    kill_database: 3,
    freeze_database: 2,
    restart_database: 1,
    lose_host: 2,
    refuse_writes: 3,
    slow_disk: 5,
}
OF_SESSIONS = {kill_connections: 4, kill_queries: 4, lock_rows: 5, partition_replica: 3}
OF_VITESS = {kill_tablet: 20, kill_gate: 10}
