"""A transaction is complete or absent, and what it has read is still true when it commits.

Transactions use the entities of the other features, whose checks therefore cover them: `bundles`
checks the money, `responses` retries and the order of bulk lines, and `timers` the callees' tasks.
"""

import asyncio
import collections
import json
from collections.abc import Callable

import model
from client import Client, entity_of
from events import Events
from features.bundles import OPENING_BALANCE, money
from features.commands import random_timeout, send_bulk
from features.mixed import Draw
from features.tasks.timers import firing
from history import UNAVAILABLE, History, Record
from model import PAYERS
from plants import first_event, plants

LISTS = ["audits", "listed_bundles"]
STATEMENTS = ["'via (payer|member)/"]
ROOTS = ("pay", "perform", "spill")
TREASURY = PAYERS[4]  # the hot callee, which collects a fee for each payment
TOO_MUCH = 100_000

Command = tuple[str, str, dict | None]
Report = Callable[[str, str], None]


def pay(payer: str, payee: str, amount: int, member: str) -> Command:
    return payer, "pay", {"to": payee, "treasury": TREASURY, "amount": amount, "member": member}


def later(command: Command, name: str, ms: int) -> Command:
    entity, run, request = command
    return entity, "later", {"name": name, "ms": ms, "run": run, "request": request}


async def begin(me: Client) -> None:
    root, payer, payee = PAYERS[1:4]
    paid, refused = (pay(payer, payee, amount, "member/payer") for amount in (5, TOO_MUCH))
    await me.do(*later(paid, "first_payment", 0))
    await me.do(*refused)
    await me.do(root, "perform", {"steps": [{"call": refused}, {"call": paid}]})
    await audit(me)


def choose(draw: Draw) -> Command:
    """A transaction, or a command that sets a timer for one."""
    pick, payer, payee, member = draw.pick, draw.payer, draw.payee, draw.member
    payment = pay(payer, payee, pick([draw.amount] * 3 + [TOO_MUCH]), member)
    name = pick(["soon_a", "soon_b"])
    others = [
        (payee, "hold", draw.hold),
        (payee, "confirm", {"name": draw.hold["name"]}),
        (payer, "promise", draw.promise),
        (payee, "payout", draw.payout),
        later(payment, name, draw.ms),
        pay(payee, payer, draw.amount, member),
        (member, "join", draw.joining),
        (member, "change", {"email": draw.email}),
        (member, "change", {"team": draw.team}),
        (member, "leave", None),
        (f"journal/j{pick(range(3))}", "note", {"text": pick(["paid", "paid", "no"])}),
    ]
    calls = [others.pop(pick(range(len(others)))) for _ in range(pick([1, 2, 3]))]
    calls.insert(pick(range(len(calls) + 1)), payment)
    steps = [{"call": call, "required": pick([False, False, True])} for call in calls]
    by_payer = (pick(PAYERS), "perform", {"steps": steps})
    by_member = (draw.second, "perform", {"steps": steps, "email": pick([None, draw.email])})
    command = pick([payment, by_payer, by_member])
    spill = (payer, "spill", {"to": payee})
    return pick([command] * 8 + [later(command, name, draw.ms)] * 3 + [spill])


def requests(draw: Draw) -> list[tuple[int, list[Command]]]:
    return [(16, [choose(draw)])]


async def bursts(me: Client) -> None:
    """Sends transactions and plain commands in bulk, and one of them also to another node."""
    twin = Client(me.cluster, f"{me.name}t")
    while not me.cluster.is_stopping:
        draws = [Draw(me) for _ in range(me.random.randrange(2, 12))]
        commands = [
            me.draft(*draw.pick([choose(draw)] * 4 + [(draw.payer, "touch")])) for draw in draws
        ]
        left, _ = await asyncio.gather(
            send_bulk(me, commands), twin.submit(commands[:1], random_timeout(me.random))
        )
        if left and not me.cluster.is_stopping:
            await send_bulk(me, left)
        await me.pause(0.6)


async def audit(me: Client) -> bool:
    """Reads all payers in one transaction. `reads` checks those whose version it returns."""
    root, *others = me.random.sample(PAYERS, len(PAYERS))
    node, began = me.any_node(), me.history.now()
    request = {"read": others[:8], "shown": others[8:]}
    status, text, _ = await me.request(node, "POST", f"/v1/entities/{root}/audit", request)
    if status == 200:
        payers = json.loads(text, object_hook=Record).response
        when = {"node": node, "began": began, "ended": me.history.now()}
        me.history.audits.append(Record(total=sum(money(one.state) for one in payers), **when))
        me.history.reads.extend(
            Record(entity=one.entity, version=one.version, mark=model.mark(one.state), **when)
            for one in payers
            if one.version
        )
    elif status not in (0, 504) and json.loads(text)["code"] not in UNAVAILABLE:
        me.history.problem("unexpected", f"audit: node {node} returned {text}")
    return status == 200


CLIENTS = {bursts: 1}
ACTIONS = {audit: 0.2}


async def observe(me: Client) -> None:
    """Lists the transactions of some of the treasury's events, most of which are archived."""
    path, listed = f"/v1/entities/{TREASURY}", me.history.listed_bundles
    _, treasury = await me.read(me.any_node(), path)
    versions = range(1, treasury["version"] + 1)
    listed.clear()
    for version in me.random.sample(versions, min(len(versions), 8)):
        _, page = await me.read(me.any_node(), f"{path}/events/{version}/bundle")
        places = [[entity_of(event), event["version"]] for event in page.get("events", [])]
        listed.append(Record(version=version, places=places))


def is_callee(event: Record) -> bool:
    return event.id.startswith("via ")


def roots(events: list[Record]) -> list[Record]:
    return [event for event in events if event.command in ROOTS and not is_callee(event)]


def stats(history: History, events: Events) -> dict[str, int]:
    found = roots(events.last)
    return {
        "transactions": len(found),
        "rejected roots": sum(root.is_rejected for root in found),
        "fired roots": sum(bool(firing(root)) for root in found),
        "caught rejections": sum(len(root.response.caught or []) for root in found),
        "audits": len(history.audits),
    }


def check(history: History, events: Events, report: Report) -> None:
    bundles = collections.defaultdict(list)
    for event in sorted(events.last + events.lost, key=lambda event: event.bundle_index or 0):
        bundles[bundle_of(event)].append(event)
    for bundle in bundles.values():
        check_whole(bundle, report)
    check_seen(events, report)
    for one in history.audits:
        if surplus := one.total - OPENING_BALANCE * len(PAYERS):
            report("audit", f"node {one.node} at {one.began:.1f} s: the total is off by {surplus}")
    by_version = {event.version: bundle_of(event) for event in events.by_entity[TREASURY]}
    for listed in history.listed_bundles:
        bundle = bundles[by_version.get(listed.version)]
        expected = [[one.entity, one.version] for one in bundle if one.entity not in events.closed]
        if [place for place in listed.places if place[0] not in events.closed] != expected:
            report("listed-bundle", f"{listed.places} instead of {expected}")


def bundle_of(event: Record) -> tuple:
    return event.failover, event.commit, event.bundle or (event.entity, event.version)


def check_whole(bundle: list[Record], report: Report) -> None:
    """The root is the last event, and the others are the calls that it did not roll back."""
    *others, last = bundle
    written = [[event.entity, event.command] for event in others]
    if roots([last]):
        expected = [] if last.is_rejected else last.response.wrote
        if written != expected or not all(map(is_callee, others)):
            report("half-transaction", f"{last.entity} {last.id} wrote {written}, not {expected}")
    elif roots(others) or any(map(is_callee, bundle)):
        report("half-transaction", f"{written} and {last.entity} {last.id} do not end in a root")


def check_seen(events: Events, report: Report) -> None:
    """What reads and calls saw, even rolled-back ones, was current before or within the commit."""
    newest = {}
    for committed, _ in events.commits:
        for root in roots(committed):
            trace = root.response.details if root.is_rejected else root.response
            for entity, field, value in (trace or {}).get("saw", []):
                states = [newest.get(entity)]
                states += [event.state for event in committed if event.entity == entity]
                if value not in (values := [(state or {}).get(field) for state in states]):
                    what = f"{root.entity} {root.id} saw {field} {value} of {entity}"
                    report("stale-transaction", f"{what}, but was committed at {values}")
        newest |= {event.entity: event.state for event in committed}


@plants("half-transaction")
def root_without_callee(history: History) -> None:
    history.log.remove(first_event(history, "collect"))


@plants("half-transaction")
def callees_without_root(history: History) -> None:
    history.log.remove(first_event(history, "perform"))


@plants("half-transaction")
def rejected_root_with_callees(history: History) -> None:
    first_event(history, "perform").is_rejected = True


@plants("stale-transaction")
def outdated_read(history: History) -> None:
    first_event(history, "perform").response.saw[0][2] = "outdated"


@plants("audit")
def torn_audit(history: History) -> None:
    history.audits[0].total += 1


@plants("listed-bundle")
def missing_in_bundle(history: History) -> None:
    history.listed_bundles[0].places.clear()
