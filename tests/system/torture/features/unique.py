"""A unique value has at most one holder, causes a rejection only if held, and matches the index.
A lookup by the value finds its holder."""

import collections
import hashlib
import json
import math
import urllib.parse
from collections.abc import Callable

import model
from client import Client, entity_of
from events import Events
from features.tasks.timers import firing
from history import History, Record
from plants import damages, first_event, plants

LISTS = ["unique_rows", "unique_lookups"]
STATEMENTS = ["INSERT INTO `?quokka_unique"]
FIELDS = {"email": "email", "slot": "nick"}  # the field that decides each unique value


async def begin(me):
    def join(member, email):
        return me.draft(member, "join", {"email": email, "team": "t0"})

    await me.submit([join(member, f"e{number}") for number, member in enumerate(model.MEMBERS)])
    await me.submit([join("member/refused", "e1")])
    await me.do(model.MEMBERS[0], "leave")


def requests(draw):
    member, second = draw.member, draw.second
    changes = [{"email": draw.email}, {"nick": draw.nick}, {"team": draw.team}]
    changes.append({"blocked": draw.pick([False, False, True])})
    swap = [
        (member, "change", {"email": None}),
        (second, "change", {}, {"/email": [0, "/was"]}),
        (member, "change", {}, {"/email": [1, "/was"]}),
    ]
    return [
        (7, [(member, "join", draw.joining)]),
        (8, [(member, "change", draw.pick(changes))]),
        (2, [(member, "leave")]),
        (2, swap),
    ]


async def observe(me):
    me.history.unique_rows[:] = await me.cluster.engine.rows(
        "SELECT value, entity_id FROM quokka_unique JOIN quokka_rules "
        "USING (entity_type, generation) WHERE entity_type = 'member'"
    )
    [shape], *_ = await me.cluster.engine.rows(
        "SELECT shape FROM quokka_rules WHERE entity_type = 'member'"
    )
    me.history.unique_lookups[:] = [
        *[await look_up(me, "email", f"e{n}", f"e{n}") for n in range(30)],
        *[await look_up(me, "slot", f"n{n}", json.dumps([f"n{n}", int(shape)])) for n in range(20)],
    ]


async def look_up(me: Client, name: str, value: str, text: str) -> Record:
    path = f"/v1/entities/member?unique.{name}={urllib.parse.quote(text)}"
    found = [
        [entity_of(document), document["version"], model.mark(document["state"])]
        async for document in me.pages(path, "entities", "cursor")
    ]
    return Record(name=name, value=value, found=found)


def is_not_unique(event):
    return event.is_rejected and (event.response or {}).get("code") == "not-unique"


def values_of(state):
    return {(name, state[field]) for name, field in FIELDS.items() if state and state.get(field)}


def stats(history, events):
    return {"not-unique": sum(map(is_not_unique, events.last))}


def check(history, events, report):
    holders, held, freed_by = collections.defaultdict(set), collections.defaultdict(set), {}
    committed_by = events.committed_by(events.last)
    for committed, _ in events.commits:
        members = [event for event in committed if model.type_of(event.entity) == "member"]
        for event in members:
            values = values_of(event.state)
            for value in held[event.entity] - values:
                holders[value].remove(event.entity)
                freed_by[value] = committed_by[event.entity, event.version]
            for value in values:
                holders[value].add(event.entity)
            held[event.entity] = values
        for event in members:
            for value in values_of(event.state):
                if len(holders[value]) > 1:
                    who = f"{event.entity} version {event.version}"
                    report("unique-twice", f"{sorted(holders[value])} hold {value} after {who}")
            if is_not_unique(event):
                check_refusal(history, events, event, holders, freed_by, report)
    check_index(history, holders, report)
    check_lookups(history, events, holders, report)


def check_refusal(history, events, event, holders, freed_by, report):
    """Another member has held the value at some time since the command was first sent."""
    name = event.response.details.name
    request = event.request.body if event.command == "admitted" else event.request
    value = (name, request[FIELDS[name]])
    if any((step.call[2] or {}).get(FIELDS[name]) == value[1] for step in request.steps or []):
        return  # A callee may have claimed it, and was rolled back with its root.
    if fired := firing(event):
        since = -math.inf if fired.cause else fired.planned / 1000 - history.epoch
    else:
        since = min(attempt.began for attempt in events.attempts[event.entity, event.id])
    may_be_lost = any(
        since < one.known_at() and not one.has_kept(event) for one in events.failovers
    )
    was_held = holders[value] - {event.entity} or (value in freed_by and freed_by[value] >= since)
    if not was_held and not may_be_lost:
        report("unique-blocked", f"{event.entity} {event.id} was rejected for free value {value}")


def check_index(history, holders, report):
    expected, shape = set(), dict(history.shapes).get("member")
    for (name, value), entities in holders.items():
        text = f'email\0"{value}"' if name == "email" else f'slot\0["{value}",{shape}]'
        digest = hashlib.sha256(text.encode()).hexdigest()[:32]
        expected |= {(digest, model.id_of(entity)) for entity in entities}
    if (rows := set(map(tuple, history.unique_rows))) != expected:
        report("unique-index", f"missing rows: {expected - rows}; extra rows: {rows - expected}")


def check_lookups(
    history: History, events: Events, holders: dict, report: Callable[[str, str], None]
) -> None:
    for lookup in history.unique_lookups:
        newest = [events.by_entity[entity][-1] for entity in holders[lookup.name, lookup.value]]
        if lookup.found != (expected := [[one.entity, one.version, one.mark] for one in newest]):
            what = f"{lookup.name} {lookup.value}"
            report("unique-lookup", f"{what} finds {lookup.found} instead of {expected}")


@plants("unique-lookup")
def holder_not_found(history: History) -> None:
    next(lookup for lookup in history.unique_lookups if lookup.found).found.clear()


@plants("unique-twice")
def two_holders(history):
    first_event(history, "join", entity=model.MEMBERS[0]).state.email = "e1"


@plants("unique-blocked")
def rejected_free_value(history):
    first_event(history, "join", is_rejected=True).request = Record(email="free")


@damages("unique-index")
async def stray_index_row(me):
    await me.cluster.engine.rows(
        "INSERT INTO quokka_unique (entity_type, generation, value, entity_id) "
        f"SELECT entity_type, generation, '{'0' * 32}', 'nobody' FROM quokka_rules WHERE generation"
    )
