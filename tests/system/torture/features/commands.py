"""Single, repeated, concurrent, bulk and pipelined commands. `responses` checks the outcome."""

import asyncio

import client
from client import Client
from model import PAYERS, POOL


def choose(random):
    """Entity, name and request of a command. Some fail on purpose. For `account/*` the server
    generates the entity's id."""
    share, hot = random.random(), f"account/a{min(int(random.expovariate(0.35)), 11)}"
    if share < 0.38:
        return hot, "deposit", {"amount": random.randrange(1, 50)}
    if share < 0.60:
        return hot, "charge", {"amount": random.randrange(1, 400)}
    if share < 0.66:
        return f"wallet/w{random.randrange(4)}", "deposit", {"amount": random.randrange(9)}
    if share < 0.68:
        title = random.choice([None, f"t{random.randrange(100)}"])
        return f"journal/j{random.randrange(3)}", "patch", {"title": title}
    if share < 0.76:
        text = "no" if random.random() < 0.2 else "x" * random.randrange(20, 120)
        return f"journal/j{random.randrange(3)}", "note", {"text": text}
    if share < 0.84:
        return random.choice(POOL + PAYERS), "touch", None
    if share < 0.88:
        return f"account/none{random.randrange(10**6)}", "charge", {"amount": 1}  # 404
    if share < 0.92:
        return random.choice(POOL), "open", {"amount": 5}  # 409
    if share < 0.94:
        return hot, "deposit", {"amount": -1}  # 400
    if share < 0.96:
        return hot, random.choice(["leak", "broken"]), None  # 500
    return "account/*", "open", {"amount": 1}


def new_id(me, entity):
    return ("new-" if entity == "account/*" else "") + me.new_id()


def random_timeout(random):
    return random.choice([0.4, 2.0, 5.0, 12.0, 12.0])


async def single(me):
    """Sends one command at a time, and often retries it on any node after an error."""
    random, cluster = me.random, me.cluster
    while not cluster.is_stopping:
        if random.random() < 0.06 and cluster.used:
            await again(me)
            await me.pause(0.08)
            continue
        entity, command, request = choose(random)
        command_id = new_id(me, entity)
        if_version = me.history.newest.get(entity) if random.random() < 0.05 else None
        if random.random() < 0.3:
            cluster.used.append((entity, command, request, command_id, if_version))
        for _ in range(random.choice([1, 4, 8, 8, 8])):
            node, timeout = me.any_node(), random_timeout(random)
            attempt = await me.command(
                node, entity, command, request, command_id, timeout, if_version
            )
            if (
                attempt.kind == "yes"
                or cluster.is_stopping
                or (attempt.kind == "no" and random.random() < 0.6)
            ):
                break
            await asyncio.sleep(random.choice([0, 0.05, 0.5]))
        await me.pause(0.08)


async def again(me):
    """Sends an old command id again, sometimes with another request."""
    entity, command, request, command_id, if_version = me.random.choice(me.cluster.used)
    if me.random.random() < 0.15 and command in ("deposit", "charge"):
        command, request, if_version = "deposit", {"amount": 77}, None
    await me.command(me.any_node(), entity, command, request, command_id, if_version=if_version)


async def twins(me):
    """Sends the same command to several nodes concurrently."""
    others = [Client(me.cluster, f"{me.name}t{i}") for i in range(3)]
    while not me.cluster.is_stopping:
        entity, command, request = choose(me.random)
        command_id = new_id(me, entity)
        some = others[: me.random.randrange(2, 4)]
        await asyncio.gather(
            *(
                twin.command(
                    twin.any_node(), entity, command, request, command_id, random_timeout(me.random)
                )
                for twin in some
            )
        )
        await me.pause(0.3)


async def bulk(me):
    """Sends many commands in one request, and sometimes retries the unacknowledged ones."""
    while not me.cluster.is_stopping:
        commands = []
        for _ in range(me.random.randrange(2, me.random.choice([12, 12, 60]))):
            entity, command, request = choose(me.random)
            if entity != "account/*":
                commands.append((entity, command, request, me.new_id()))
        for _ in range(me.random.choice([1, 4])):
            commands = await send_bulk(me, commands)
            if not commands or me.cluster.is_stopping:
                break
        await me.pause(0.8)


async def send_bulk(me, commands):
    """Returns the commands that were not acknowledged."""
    node, line, began = me.any_node(), f"bulk {me.new_id()}", me.history.now()
    connection, left, place = me.connection(node), [], 0

    def take(text):
        attempt = me.history.command(
            node, *commands[place], began, 200 if text else 0, text, "bulk", line=line, place=place
        )
        if attempt.kind != "yes":
            left.append(commands[place])

    try:
        async with asyncio.timeout(random_timeout(me.random) + 3):
            await connection.open()
            client.send_lines(connection, commands)
            if await connection.read_head() != 200:
                raise ValueError
            rest = b""
            async for piece in connection.read_pieces():
                *lines, rest = (rest + piece).split(b"\n")
                for text in lines:
                    take(text.decode())
                    place += 1
    except client.LOST:
        connection.close()
    while place < len(commands):
        take("")
        place += 1
    return left


async def pipeline(me):
    """Pipelines commands on one connection."""
    while not me.cluster.is_stopping:
        node, line, entity = (
            me.any_node(),
            f"pipeline {me.new_id()}",
            f"account/a{me.random.randrange(12)}",
        )
        ids = [me.new_id() for _ in range(me.random.randrange(2, 12))]
        request, began, place = {"amount": 1}, me.history.now(), 0

        def take(status, text):
            me.history.command(
                node,
                entity,
                "deposit",
                request,
                ids[place],
                began,
                status,
                text,
                "pipeline",
                line=line,
                place=place,
            )

        connection = client.Connection(me.cluster.nodes[node].port)
        try:
            async with asyncio.timeout(12):
                await connection.open()
                path = f"/v1/entities/{entity}/deposit"
                for command_id in ids:
                    connection.send("POST", path, request, [("Idempotency-Key", command_id)])
                while place < len(ids):
                    take(*await connection.read_response())
                    place += 1
        except client.LOST + (
            AttributeError,
        ):  # the server may close the connection after a response
            pass
        connection.close()
        while place < len(ids):
            take(0, "")
            place += 1
        await me.pause(0.8)


async def never_read(me):
    """Sends many commands and reads no response, which must not affect other clients."""
    random = me.random
    while not me.cluster.is_stopping:
        node, entity, began = me.any_node(), f"journal/j{random.randrange(3)}", me.history.now()
        ids, request = [me.new_id() for _ in range(random.choice([10, 10, 100]))], {"text": "mute"}
        connection = client.Connection(me.cluster.nodes[node].port)
        try:
            async with asyncio.timeout(random.choice([1, 6, 15])):
                await connection.open()
                connection.writer.transport.pause_reading()
                if random.random() < 0.5:
                    client.send_lines(
                        connection, [(entity, "note", request, command_id) for command_id in ids]
                    )
                else:
                    path = f"/v1/entities/{entity}/note"
                    for command_id in ids:
                        connection.send("POST", path, request, [("Idempotency-Key", command_id)])
                while not me.cluster.is_stopping:
                    await asyncio.sleep(0.1)
        except client.LOST:
            pass
        connection.close()
        for place, command_id in enumerate(ids):
            me.history.command(
                node,
                entity,
                "note",
                request,
                command_id,
                began,
                0,
                "",
                "never_read",
                line=f"never_read {ids[0]}",
                place=place,
            )
        await me.pause(3)


async def begin(me):
    await asyncio.gather(
        *(
            Client(me.cluster, f"opener{i}").do(entity, "open", {"amount": 1000})
            for i, entity in enumerate(POOL)
        )
    )


def stats(history, events):
    return {"attempts": len(history.commands) + len(history.bundles)}


CLIENTS = {single: 4, twins: 1, bulk: 1, pipeline: 1, never_read: 1}
