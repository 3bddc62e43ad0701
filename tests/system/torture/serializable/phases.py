"""The phases of a run: setup, load under faults, load until all was used, and the final reads."""

import asyncio
import dataclasses
from collections.abc import Iterator
from typing import Any

import binlog
import databases
import ledger
from client import Client
from features.archive import run_archive
from features.releases import PATH as RELEASES
from phases import operate
from serializable.checker import count_cycles
from serializable.cluster import ListCluster, ListStorm, sources
from serializable.graph import Graph
from serializable.workload import Session, Workload

KEYS = ["late"] * 6 + ["mortal"] * 2 + ["free", "held"]
# The load continues after the faults until it has had each of these, however slow the machine is.
REQUIRED = (
    "transaction",
    "rejected transaction",
    "read-only transaction",
    "bundle",
    "rejected bundle",
    "command",
    "read",
    "lookup",
    "replay",
)


async def live(cluster: ListCluster) -> str:
    """Returns the history as text."""
    workload, history = Workload(cluster), cluster.history
    session = Session(workload, Client(cluster, "setup"))
    cluster.deadline = history.now() + cluster.time_limit
    await set_up(session)
    cluster.deadline = float("inf")
    clients = [
        cluster.spawn(kind(Session(workload, Client(cluster, f"{kind.__name__}{number}"))))
        for kind, count in ((mixed, 10), (singles, 2), (reader, 2))
        for number in range(count)
    ]
    cluster.enter("faults")
    cluster.state.workload, storm = workload, ListStorm(cluster)
    faults = cluster.spawn(
        storm.fail_over_only(cluster.failovers) if cluster.failovers else storm.run()
    )
    operators = [
        cluster.spawn(operate(cluster, action, mean_pause, faults))
        for action, mean_pause in ((erase, 1), (deploy, 3), (run_archive, 3))
    ]
    await faults
    cluster.enter("recovery")
    cluster.deadline = history.now() + cluster.time_limit
    await wait_until_used(workload, clients)
    cluster.is_stopping = True
    await asyncio.gather(*clients, *operators)
    cluster.enter("checks")
    cluster.deadline = history.now() + cluster.time_limit
    await read_all(session)
    history.operations[:] = map(dataclasses.asdict, workload.operations)
    read_logs(cluster)
    return history.text()


async def set_up(session: Session) -> None:
    """The first key takes over a deleted entity, which few others do in a short run."""
    workload = session.workload
    await session.send("POST", "/v1/entities/desk/front/open", {}, "open")
    old = await session.new_key("mortal")
    await session.record(lambda: session.perform(session.action("end", session.use(old))))
    workload.deleted.append(old)
    for kind in KEYS * workload.cluster.random.choice([1, 2, 4]):
        workload.active.append(await session.new_key(kind))


async def mixed(session: Session) -> None:
    kinds = [session.transaction, session.read_only_transaction, session.bundle, session.single]
    while not session.me.cluster.is_stopping:
        await session.record(*session.random.choices(kinds, [9, 3, 4, 2]))
        await session.me.pause(0.005)


async def singles(session: Session) -> None:
    """Single commands overtake the transactions that are waiting for their append."""
    while not session.me.cluster.is_stopping:
        await session.record(session.single)
        await session.me.pause(0.03)


async def reader(session: Session) -> None:
    """Reads never wait for a conflict, so they see the moments between commits."""
    while not session.me.cluster.is_stopping:
        await session.record(session.observe, session.random.choice(session.workload.active))
        await session.me.pause(0.01)


async def erase(me: Client) -> bool:
    """Erases an entity that clients are using. They never delete it, so it has one last write."""
    session = Session(me.cluster.state.workload, me)
    key = await session.new_key("mortal")
    key.is_permanent = True
    session.workload.active.append(key)
    await asyncio.sleep(0.7)
    await session.record(session.erase, key)
    await asyncio.sleep(0.5)
    session.workload.active.remove(key)
    return True


async def deploy(me: Client) -> bool:
    """Deploys one more migration."""
    files = {f"{name}.js": text for name, text in sources(me.cluster.shape + 1).items()}
    body, timeout = {"entities": files}, 60 if me.cluster.is_stopping else 15
    status, _, _ = await me.request(me.any_node(), "POST", RELEASES, body, timeout=timeout)
    me.cluster.shape += status == 200
    return status == 200


async def wait_until_used(workload: Workload, clients: list[asyncio.Task[None]]) -> None:
    cluster = workload.cluster
    while missing := [name for name in REQUIRED if not workload.counts[name]] or lacks(workload):
        if any(client.done() for client in clients):  # it has raised an exception
            return
        if cluster.is_overdue:
            cluster.history.problem("unused", f"the run has no {', '.join(missing)}")
            return
        await asyncio.sleep(1)


def lacks(workload: Workload) -> list[str]:
    """Without guards, the load also continues until it has caused a cycle."""
    if workload.cluster.is_without_guards:
        return [] if count_cycles(Graph(workload.operations).anomalies) else ["cycle"]
    return []


async def read_all(session: Session) -> None:
    """Reads every key. Then writes and reads a new one, to give `plants` a read to change."""
    workload = session.workload
    for key in list(workload.newest.values()):
        await session.record(session.observe, key)
    key = await session.new_key("late")
    for command in ("add", "add", "read"):
        await session.record(session.perform, session.action(command, key))


def read_logs(cluster: ListCluster) -> None:
    """Records which commands each primary had, and which of them its failover lost."""
    history = cluster.history
    if not history.failovers:
        return
    servers = [*cluster.former_primaries, cluster.engine.database.primary]
    logs = [list(events(cluster, server)) for server in servers]
    history.logs[:] = [[event["command_id"] for event in log] for log in logs]
    for entry, log in zip(history.failovers, logs):
        entry["lost_ids"] = [
            event["command_id"]
            for event in log
            if event["event_id"] > entry["heads"].get(f"{event['type']} {event['shard']}", 0)
        ]


def events(cluster: ListCluster, server: databases.Server) -> Iterator[dict[str, Any]]:
    for transaction in binlog.transactions(binlog.files(server.directory), cluster.types):
        for table, before, after in transaction.changes:
            if not before and after[0] != ledger.CONDITION_SHARD:
                yield dict(zip(ledger.EVENT_COLUMNS, after), type=table)
