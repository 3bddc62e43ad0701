"""Bundles are atomic, their conditions are true at the commit, and no money appears or vanishes."""

import asyncio
import collections

import model
from client import Client
from events import key
from model import POOL
from plants import first_event, plants

OPENING_BALANCE = 3000


async def begin(me):
    async def open_payer(number, payer):
        # Large documents are stored as patches.
        request = {"amount": OPENING_BALANCE, "pad": "x" * 5000 * (number % 4 == 0)}
        await Client(me.cluster, f"payer{number}").do(payer, "open", request)

    await asyncio.gather(*(open_payer(*pair) for pair in enumerate(model.PAYERS)))
    await me.do("member/payer", "join", {"email": None, "team": "t0"})
    condition, *commands = conditional_transfer("member/payer", *model.PAYERS[:2], 5)
    await me.submit([[*condition, None, None], *(me.draft(*command) for command in commands)])


def conditional_transfer(member, payer, payee, amount):
    return [
        (member, "may_pay"),
        (payer, "charge", {"amount": amount}, {"/seen": [0, ""]}),
        (payee, "deposit", {}, {"/amount": [1, "/amount"]}),
    ]


def requests(draw):
    payer, payee, member, second = draw.payer, draw.payee, draw.member, draw.second
    charge = (payer, "charge", {"amount": draw.pick([draw.amount, 2500])})
    return [
        (3, [charge, (payee, "deposit", {}, {"/amount": [0, "/amount"]})]),
        (8, conditional_transfer(member, payer, payee, draw.amount)),
        (
            3,
            [
                (member, "may_pay"),
                (payer, "promise", draw.promise, {"/seen": [0, ""]}),
                (second, "change", {"email": draw.email}),
                (payee, "payout", draw.payout),
            ],
        ),
        (2, [(member, "leave"), (member, "join", draw.joining), (payer, "hold", draw.hold)]),
    ]


async def transfers(me):
    """Moves money between the modelled types, and retries at random."""
    random = me.random
    while not me.cluster.is_stopping:
        commands = transfer(me)
        for _ in range(random.choice([1, 6, 6])):
            attempt = await me.bundle(me.any_node(), commands, random.choice([0.4, 2.0, 5.0, 12.0]))
            is_done = attempt.inner == "rejected" or (
                attempt.kind == "yes" and random.random() < 0.9
            )
            if is_done or me.cluster.is_stopping:
                break
            await asyncio.sleep(random.choice([0, 0.05, 0.5]))
        await me.pause(0.12)


def transfer(me):
    random = me.random
    payer, payee, other = random.sample(POOL, 3)
    amount, command_id = random.choice([1, 7, 30, 900]), me.new_id()
    commands = [[payer, "charge", {"amount": amount}, command_id]]
    if random.random() < 0.3:
        commands.append([other, "deposit", {"amount": 1}, command_id])
        amount -= 1
    commands.append([payee, "deposit", {"amount": amount}, command_id])
    if random.random() < 0.2:
        commands.append([f"journal/j{random.randrange(3)}", "note", {"text": "moved"}, command_id])
    if random.random() < 0.3:
        commands.append([payer, "touch", None, command_id + "b"])
    random.shuffle(commands)
    return commands


CLIENTS = {transfers: 2}


def seen(event):
    """What the condition of the event's bundle has read."""
    return isinstance(event.request, dict) and event.request.get("seen")


def stats(history, events):
    sent = [attempts[0] for attempts in events.attempts.values() if attempts[0].via == "bundle"]
    bundles = {event.bundle for one in sent if (event := events.recorded((one.entity, one.id)))}
    return {"bundles": len(bundles), "conditions": sum(bool(seen(event)) for event in events.last)}


def check(history, events, report):
    check_bundles(history, events, report)
    newest, surplus, reported = {}, {}, 0
    for committed, _ in events.commits:
        check_sizes(committed, report)
        for event in filter(seen, committed):
            check_condition(event, committed, newest, report)
        for event in committed:
            newest[event.entity] = event
            if model.type_of(event.entity) == "payer":
                surplus[event.entity] = money(event.state) - OPENING_BALANCE
        if (total := sum(surplus.values())) != reported:
            names = [(event.entity, event.version, event.command) for event in committed]
            report("money", f"the total is off by {total} after {names}")
            reported = total


def money(state):
    """Including what is held, paid out, and promised by timers."""
    in_flight = sum(state.holds.values()) + sum(state.paying.values())
    return state.balance + state.paid + state.promised - state.credited + in_flight


def check_sizes(committed, report):
    sizes = collections.Counter(
        (event.bundle, event.bundle_size) for event in committed if event.bundle
    )
    for (bundle, size), count in sizes.items():
        if count != size:
            report("split", f"one commit has {count} of the {size} events of bundle {bundle}")


def check_condition(event, committed, newest, report):
    member, version = f"member/{seen(event).member}", seen(event).version
    candidates = [newest.get(member), *(other for other in committed if other.entity == member)]
    if not any(
        one and one.version == version and one.state and not one.state.blocked for one in candidates
    ):
        versions = [one and one.version for one in candidates]
        report(
            "condition",
            f"{event.entity} {event.id} relies on {member} version {version}, "
            f"but was committed at {versions}",
        )


def check_bundles(history, events, report):
    """Each bundle is complete or absent, in the final log and in what each failover lost."""
    for bundle in history.bundles:
        who = f"bundle {bundle.commands[0][3]} ({bundle.kind} {bundle.code})"
        recorded = [
            events.by_command.get(key(entity, command_id), [])
            for entity, _, _, command_id in bundle.commands
        ]
        last = [any(not event.failover for event in found) for found in recorded]
        if any(last) and not all(last):
            report("half", f"{who}: in the log {last}")
        for failover in {event.failover for found in recorded for event in found if event.failover}:
            lost = [any(event.failover is failover for event in found) for found in recorded]
            if not all(lost):
                report("half", f"{who}: lost by a failover {lost}")
        if bundle.inner == "command-id-reused":
            report("half", f"{who}: failed with command-id-reused")


@plants("half")
def half_a_bundle(history):
    bundle = next(bundle for bundle in history.bundles if bundle.kind == "yes")
    bundle.kind = "unknown"
    [entity, _, _, command_id] = bundle.commands[0]
    history.log[:] = [
        event for event in history.log if (event.entity, event.id) != (entity, command_id)
    ]


@plants("split")
def bundle_in_two_commits(history):
    next(event for event in history.log if event.bundle).commit += 0.5


@plants("condition")
def outdated_condition(history):
    seen(next(filter(seen, history.log))).version += 1000


@plants("money")
def vanished_money(history):
    first_event(history, "hold").state.balance -= 1
