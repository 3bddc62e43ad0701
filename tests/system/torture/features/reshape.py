"""Across handler reloads, each migration in `reshape` is applied to each document exactly once."""

import asyncio

import model
from client import Client
from cluster import Cluster
from features import releases
from plants import first_event, plants

LISTS = ["shapes"]
STATEMENTS = ["UPDATE quokka_log, quokka_rules"]
RELOAD = "/v1/admin/handlers/reload"


async def begin(me):
    names = ("level", "spelling", "build", "indexing", "edit", "variant")
    me.cluster.state.code = dict.fromkeys(names, 0)


def write_files(cluster: Cluster) -> None:
    code = cluster.state.code
    for node in cluster.nodes:
        node.write_views(code["variant"])
        for entity_type in model.MIGRATED:
            node.write_module(entity_type, model.migrated_source(entity_type, **code))


async def reload_all(me: Client, *changes: str) -> None:
    """Changes the code before the faults begin."""
    for change in changes:
        me.cluster.state.code[change] += 1
    write_files(me.cluster)
    for node in range(me.cluster.size):
        await me.request(node, "POST", RELOAD, timeout=60)


async def reload(me):
    """Deploys new files to all nodes, and reloads one or all of them. A new `level` migrates the
    documents; it and a new `spelling` rebuild the index of unique values. A new `indexing`, which
    may accompany any of them, rebuilds the views of the queryable types. A new `variant`
    rebuilds the view `secrets`, and each reload edits the migrations. While a release is active,
    the reload fails, and the next deploy has these files."""
    cluster, code = me.cluster, me.cluster.state.code
    changes = ["build"] if cluster.is_stopping else ["build", "level", "spelling"]
    code[me.random.choice(changes)] += 1
    if not cluster.is_stopping and me.random.random() < 0.5:
        code["indexing"] += 1
    if not cluster.is_stopping and me.random.random() < 0.3:
        code["variant"] += 1
    code["edit"] += 1
    write_files(cluster)
    timeout = 60 if cluster.is_stopping else 12
    nodes = me.random.sample(range(cluster.size), me.random.choice([1, cluster.size]))
    responses = await asyncio.gather(
        *(me.request(node, "POST", RELOAD, timeout=timeout) for node in nodes)
    )
    if cluster.is_stopping and any("releases off" in text for _, text, _ in responses):
        await releases.turn_off(me)
    return any(status == 200 for status, _, _ in responses)


ACTIONS = {reload: 3}


async def pending(me):
    status, progress = await me.read(me.any_node(), "/v1/admin/reshape")
    if status != 200 or any(not one["done"] or one["misfits"] for one in progress["entity_types"]):
        return f"migrations are not finished: {progress}"
    return None


async def observe(me):
    rows = await me.cluster.engine.rows("SELECT entity_type, shape FROM quokka_rules")
    me.history.shapes[:] = [[entity_type, int(shape)] for entity_type, shape in rows]


def stats(history, events):
    return {"migrations": max(event.shape for event in events.last)}


def check(history, events, report):
    shapes = dict(history.shapes)
    for entity, found in events.by_entity.items():
        if model.type_of(entity) not in model.MIGRATED:
            continue
        for event in found:
            if event.state and not event.is_rejected and event.state.level != event.shape:
                what = f"{entity} version {event.version} has schema version {event.shape}"
                report("reshape", f"{what}, but {event.state.level} migrations were applied")
        state, shape = found[-1].state, shapes.get(model.type_of(entity), 0)
        if state and state.level != shape:
            report("unmigrated", f"{entity} ends at schema version {state.level}, not {shape}")


@plants("reshape")
def function_applied_twice(history):
    first_event(history, "join").state.level += 1


@plants("unmigrated")
def document_left_behind(history):
    history.shapes[:] = [[entity_type, shape + 1] for entity_type, shape in history.shapes]
