"""The database fails over to a lagging replica, which loses the newest commits.

The nodes reach the new server in one of three ways:

- `cut`: their connections break, and new ones reach the new server.
- `kept`: a proxy replaces the server behind open connections.
- `port`: the first node has no proxy, and the new server takes over the old one's port.

The old server's binary log tells exactly which events were lost.
"""

import asyncio
import signal

import ledger
import model
from client import Client


async def fail_over(storm):
    cluster, database, history = storm.cluster, storm.database, storm.history
    async with storm.database_turn:
        if storm.is_over:
            return None
        replicated_at = history.now()
        await catch_up(cluster, database)
        before = await losses(cluster)
        way, is_port = storm.random.choice(["cut", "kept", "kept"]), storm.random.random() < 0.25
        await database.pause()
        await storm.sleep(0.05, storm.random.choice([0.1, 0.5, 3]))
        if way == "kept":
            await direct(cluster, target=None)
        lost_at = history.now()
        if storm.random.random() < 0.3:
            database.primary.send(signal.SIGSTOP)
            await storm.sleep(0, 3)
        await asyncio.to_thread(database.primary.end, signal.SIGKILL)
        old = await database.promote()
        heads = await read_heads(cluster.engine, cluster.types)
        if is_port:
            await cluster.relay.order("db0", listen=False, cut=True)
            await asyncio.to_thread(database.primary.move, cluster.database_port)
        await direct(
            cluster, target=database.primary.port, **({"cut": True} if way == "cut" else {})
        )
        if not is_port:
            await cluster.relay.order("db0", listen=True)
        entry = {"lost_at": lost_at, "back_at": history.now(), "heads": heads, "noticed": None}
        entry["replicated_at"] = replicated_at
        history.failovers.append(entry)
        cluster.former_primaries.append(old)
        cluster.spawn(watch_metric(cluster, entry, before))
        await asyncio.gather(resend(cluster, entry), database.replicate())
        await cluster.relay.order("replica", target=database.replica.port)
    return {"way": way, "is_port": is_port}


async def catch_up(cluster, database):
    """Holds the load if the replica is far behind. A new one replays the whole run, and under load
    it may be slower than the primary."""
    catching_up = asyncio.create_task(database.catch_up())
    try:
        await asyncio.wait([catching_up], timeout=2)
        async with cluster.load_held:
            await catching_up
    finally:
        catching_up.cancel()


async def direct(cluster, **order):
    for number in range(cluster.size):
        await cluster.relay.order(f"db{number}", **order)


async def read_heads(engine, types=model.TYPES):
    """The newest event id of each partition, by `type shard`."""
    heads = {}
    for table in types:
        for shard, head in await engine.rows(
            f"SELECT shard, MAX(event_id) FROM {table} GROUP BY 1"
        ):
            heads[f"{table} {shard}"] = int(head)
    return heads


def read_lost(cluster):
    """Adds to each failover the events that only its former primary had."""
    for entry, server in zip(cluster.history.failovers, cluster.former_primaries):
        events, _ = ledger.read(cluster.engine.transactions(server))
        entry["lost"] = [
            event
            for event in events
            if event["event_id"]
            > entry["heads"].get(f"{model.type_of(event['entity'])} {event['shard']}", 0)
        ]


async def resend(cluster, entry):
    """Retries the last acknowledged commands: immediately, and after the loss should be known."""
    recent = cluster.history.commands[-400:]
    acknowledged = [
        attempt for attempt in recent if attempt.kind == "yes" and attempt.ended < entry["back_at"]
    ]
    last = {(attempt.entity, attempt.id): attempt for attempt in acknowledged[-30:]}.values()

    async def retry(attempt):
        me = Client(cluster, f"resend {attempt.id}")
        for pause in (0, 2.5):
            await asyncio.sleep(pause)
            await me.command(
                me.any_node(), attempt.entity, attempt.command, attempt.request, attempt.id, 3.0
            )

    await asyncio.gather(*map(retry, last))


async def losses(cluster):
    """The losses that the nodes counted (None if one is down), and each node's start count."""
    me = Client(cluster, "metrics")
    counts = await asyncio.gather(
        *(me.metrics(node, "quokka_log_went_back_total") for node in range(cluster.size))
    )
    return None if None in counts else sum(counts), [node.starts for node in cluster.nodes]


async def watch_metric(cluster, entry, before):
    """Records whether the nodes count this loss. That is unknown after a restart."""
    count_before, starts_before = before
    while count_before is not None and not entry["noticed"]:
        count, starts = await losses(cluster)
        if starts != starts_before:
            entry["noticed"] = None
            return
        entry["noticed"] = None if count is None else count - count_before
        await asyncio.sleep(0.5)
