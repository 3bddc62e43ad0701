"""After the last fault every node serves again, and the metrics have counted each loss."""

import asyncio

import model
from client import Client
from plants import plants

LISTS = ["serving"]
SERVING = 10  # seconds after the last fault; `--patience` multiplies this
PROBES = [
    *((entity, "touch", None) for entity in model.POOL + model.PAYERS),
    *((f"account/a{i}", "deposit", {"amount": 0}) for i in range(12)),
    *((f"wallet/w{i}", "deposit", {"amount": 0}) for i in range(4)),
    *((f"journal/j{i}", "note", {"text": "probe"}) for i in range(3)),
    *((member, "change", {}) for member in model.MEMBERS),
]


async def recover(me):
    await asyncio.gather(*(probe(me.cluster, node) for node in range(me.cluster.size)))


async def probe(cluster, node):
    """Measures when this node serves its share of the entities, a bundle and the feed."""
    history, healed = cluster.history, cluster.history.now()

    async def measure(what, is_served):
        me, seconds = (
            Client(cluster, f"probe{node}-{what.replace('/', '-').replace(' ', '-')}"),
            None,
        )
        while seconds is None and not cluster.is_overdue:
            if await is_served(me):
                seconds = history.now() - healed
            await asyncio.sleep(0.1)
        history.serving.append([f"node {node}: {what}", seconds])

    def command(entity, name, request):
        async def is_served(me):
            attempt = await me.command(node, entity, name, request, me.name, 5.0)
            return attempt.kind == "yes" or (
                name == "change" and attempt.code == "entity-not-found"
            )

        return measure(entity, is_served)

    async def bundle(me):
        commands = [[entity, "touch", None, me.name] for entity in (model.POOL[0], model.POOL[-1])]
        return (await me.bundle(node, commands, 5.0)).kind == "yes"

    async def feed(me):
        status, _, _ = await me.request(node, "GET", "/v1/feed?types=account&since=now", timeout=5)
        return status == 200

    await asyncio.gather(
        measure("a bundle", bundle),
        measure("the feed", feed),
        *(command(*one) for one in PROBES[node :: cluster.size]),
    )


async def pending(me):
    """A command that its client gave up on may still be committed."""
    for node in range(me.cluster.size):
        status, text, _ = await me.request(node, "GET", "/health/ready")
        if status != 200:
            return f"node {node} is not ready: {text}"
        if await me.metrics(node, "quokka_queue_depth", "quokka_oldest_append_seconds") != 0:
            return f"node {node} has commands in progress"
    return None


def check(history, events, report):
    for what, seconds in history.serving:
        if seconds is None or seconds > SERVING * history.patience:
            report(
                "serving",
                f"{what}: served after {seconds:.1f} s" if seconds else f"{what}: never served",
            )
    check_notice(events, events.attempts, report)


def check_notice(events, attempts, report):
    """The metrics count each failover that lost an acknowledged command, if no node restarted."""
    seen = set()
    for of_command in attempts.values():
        for attempt in of_command:
            if len(attempt.events) == 1:
                seen.add(attempt.events[0].failover)
    for failover in events.failovers:
        if failover in seen and failover.noticed == 0:
            report("unnoticed", f"no node counted the log rollback at {failover.lost_at:.1f} s")


@plants("serving")
def late_service(history):
    history.serving[0][1] = SERVING * history.patience + 1


@plants("unnoticed", is_after_failover=True)
def unnoticed_loss(history):
    history.failovers[0].noticed = 0
