"""Documents expire on time, and only retention makes quokka forget a version or a command id.

Both types are deleted, archived and created again throughout a run. Only `cart` has a retention
period. Their events are not in `history.log`, whose checks assume that nothing is forgotten.
"""

import collections
import json
import math

import ledger
import model
from client import entity_of
from events import partition
from history import Record
from plants import plants

LISTS = ["lives", "touches", "pasts", "survivors", "dropped"]
STATEMENTS = ["DELETE .*`(cart|visit)`", "UPDATE `?quokka_archive_files", "'EXPIRED'"]


async def configure(cluster):
    return {"HANDLERS__DEV": "true"}


async def touch(me, entity, millis, command_id=None):
    entry = Record(entity=entity, id=command_id or me.new_id(), began=me.history.now())
    path, key = f"/v1/entities/{entity}/touch", [("Idempotency-Key", entry.id)]
    status, text, _ = await me.request(me.any_node(), "POST", path, {"millis": millis}, key)
    body = json.loads(text or "{}")
    entry.update(millis=millis, ended=me.history.now(), status=status, body=body)
    me.history.touches.append(entry)


async def read_past(me, entity):
    status, text, _ = await me.request(me.any_node(), "GET", f"/v1/entities/{entity}/events")
    page = json.loads(text or "{}")
    versions = [event["version"] for event in page.get("events", [])]
    entry = Record(entity=entity, status=status, code=page.get("code"), versions=versions)
    me.history.pasts.append(entry)


async def begin(me):
    for name in model.EXPIRING:
        for entity_id, millis in [("brief", 0), ("lasting", None), ("lasting", None)]:
            await touch(me, f"{name}/{entity_id}", millis)
        await read_past(me, f"{name}/lasting")


async def shopper(me):
    draw = me.random
    while not me.cluster.is_stopping:
        # Some entities are busy, and some rest for longer than the period.
        entity = f"{draw.choice(model.EXPIRING)}/e{draw.randrange(draw.choice([3, 30]))}"
        await touch(me, entity, draw.choice([None, 0, 50, 300, 1500]))
        old = draw.choice(me.history.touches)
        if draw.random() < 0.3:
            await touch(me, old.entity, old.millis, old.id)
        elif draw.random() < 0.3:
            await read_past(me, old.entity)
        await me.pause(0.15)


CLIENTS = {shopper: 2}


async def erase_any(me):
    entity = f"{me.random.choice(model.EXPIRING)}/e{me.random.randrange(3, 30)}"
    timeout = 60 if me.cluster.is_stopping else 10
    path = f"/v1/entities/{entity}"
    return (await me.request(me.any_node(), "DELETE", path, timeout=timeout))[0] in (200, 404)


ACTIONS = {erase_any: 6}


async def pending(me):
    engine = me.cluster.engine
    condition = f"name = 'quokka-expiry' AND entity_type IN {model.EXPIRING}"
    if timers := await engine.rows(f"SELECT * FROM quokka_tasks WHERE {condition}"):
        return f"documents have not expired: {timers[:3]}"
    _, sizes = await me.read(me.any_node(), "/v1/admin/archive?sizes=true")
    me.history.dropped[:] = [one["dropped_events"] for one in sizes.get("tables", {}).values()]
    if not any(me.history.dropped):
        _, text, _ = await me.request(me.any_node(), "POST", "/v1/admin/archive/run", timeout=60)
        return f"retention has dropped nothing: {text}"
    return None


async def observe(me):
    me.history.lives[:], _ = ledger.read(me.cluster.engine.transactions(), model.EXPIRING)
    me.history.survivors.clear()
    for name in model.EXPIRING:
        _, now = await me.read(0, f"/v1/feed?types={name}&since=now")
        path = f"/v1/entities/{name}?min={now['next_batch']}"
        for query in ("include=state", "order=touches"):
            pages = me.pages(f"{path}&{query}&limit=100", "entities", "after")
            found = {
                entity_of({"entity_type": name, **one}): one["state"]["touches"]
                async for one in pages
            }
            me.history.survivors.append(Record(type=name, query=query, counts=found))


def may_be_forgotten(old, now):
    period = model.RETENTION.get(model.type_of(old.entity), math.inf)
    return now.micros - old.micros >= period * 1e6 and old.command != "ERASED"


def check_log(history, report):
    """Returns the newest event of each entity."""
    newest, commands, heads = {}, {}, collections.Counter()
    for event in history.lives:
        last, where = newest.get(event.entity), f"{event.entity} v{event.version} ({event.id})"
        before = last.state if last and last.state else Record()
        heads[partition(event)] += 1
        versions = [last.version + 1 if last else 1]
        versions += [1] if last and not last.state and may_be_forgotten(last, event) else []
        if event.version not in versions or event.event_id != heads[partition(event)]:
            report("reused-version", f"{where} is event {event.event_id}, and follows {last}")
        earlier = commands.get((event.entity, event.id))
        if earlier and not may_be_forgotten(earlier, event):
            report("reused-id", f"{where} already ran as v{earlier.version}")
        if event.command == "touch" and event.response != (before.touches or 0) + 1:
            report("wrong-life", f"{where} returned {event.response} after {last}")
        if event.command == "EXPIRED" and (before.until or math.inf) > event.micros / 1000 + 1:
            report("early-expiry", f"{where} deleted {before} at {event.micros}")
        newest[event.entity] = commands[event.entity, event.id] = event
    return newest


def check(history, events, report):
    live = {name: one.state for name, one in check_log(history, report).items() if one.state}
    for entity, state in live.items():
        if state.until:
            report("no-expiry", f"{entity} still is {state}")
    for one in history.survivors:
        counts = {name: live[name]["touches"] for name in live if model.type_of(name) == one.type}
        if one.counts != counts:
            report("survivors", f"{one.query}: {set(one.counts.items()) ^ set(counts.items())}")
    recorded = {(one.entity, one.id, one.version, str(one.response)) for one in history.lives}
    for one in history.touches:
        may_be_lost = any(
            (entry.replicated_at or 0) < one.ended and one.began < failover.known_at()
            for entry, failover in zip(history.failovers, events.failovers)
        )
        is_recorded = (one.entity, one.id, one.body.version, str(one.body.response)) in recorded
        if one.status in (422, 500) or (one.status == 200 and not is_recorded and not may_be_lost):
            report("wrong-touch", str(one))
    for one in history.pasts:
        has_gap = one.versions != list(range(1, len(one.versions) + 1))
        keeps_all = model.type_of(one.entity) not in model.RETENTION
        if has_gap or one.status == 500 or (keeps_all and one.code == "history-dropped"):
            report("silent-gap", str(one))


def stats(history, events):
    return {
        "expired": sum(event.command == "EXPIRED" for event in history.lives),
        "dropped": sum(history.dropped),
    }


def of(history, entity):
    return [event for event in history.lives if event.entity == entity]


@plants("reused-version")
def restarted_entity(history):
    of(history, "visit/lasting")[1].version = 1


@plants("reused-id")
def repeated_command(history):
    first, second, *_ = of(history, "visit/lasting")
    second.id = first.id


@plants("wrong-life")
@plants("wrong-touch")
def lost_state(history):
    of(history, "cart/lasting")[1].response = 1


@plants("early-expiry")
def removed_time(history):
    of(history, "visit/brief")[0].state.until = None


@plants("no-expiry")
@plants("survivors")
def missing_expiry(history):
    history.lives.remove(of(history, "visit/brief")[1])


@plants("silent-gap")
def shortened_history(history):
    history.pasts[0].versions = [2]
