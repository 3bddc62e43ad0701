"""No mistake of an operator deletes a document that the application's rule would keep.

The mistakes are a wrong `expires`, a migration under a job, and wrong clocks on all nodes.
"""

import asyncio
import struct
import subprocess
import time

import ledger
import model
from features import releases, reshape
from history import Record
from plants import plants

LISTS = ["tickets", "shifts"]
STATEMENTS = ["quokka_expiry_holds"]
OPEN = [f"ticket/o{number}" for number in range(100)]
BEHIND, AHEAD = -20, 8  # seconds


async def configure(cluster):
    """SQLite has no clock of its own."""
    if cluster.engine.port:
        library, cluster.state.clock = cluster.place / "shifted_clock.so", cluster.place / "shift"
        source = model.ENTITIES.parent / "shifted_clock.c"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        cluster.state.clock.write_bytes(bytes(8))
        cluster.environment["LD_PRELOAD"] = str(library)
        cluster.environment["SHIFTED_CLOCK"] = str(cluster.state.clock)
    return {}


async def send(me, entity, command, request):
    return (await me.request(me.any_node(), "POST", f"/v1/entities/{entity}/{command}", request))[0]


async def purge(me):
    """Closed tickets have no time, so that no `expires` deletes them."""
    await send(me, f"ticket/c{me.random.randrange(5)}", "put", {"is_open": False})
    return await send(me, OPEN[0], "purge", {"name": f"p{next(me.cluster.nonces)}"}) == 200


async def begin(me):
    for entity in OPEN:
        await send(me, entity, "put", {"is_open": True})
    await purge(me)


async def reload(me, is_wrong=False):
    """The reload fails while a release is active, and the next deploy has the right file."""
    ticket = me.cluster.ticket
    ticket["build"] += 1
    for node in me.cluster.nodes:
        node.write_module("ticket", model.ticket_source(**ticket, is_wrong=is_wrong))
    await me.request(me.any_node(), "POST", reshape.RELOAD)


async def migrate_under_job(me):
    has_started = await purge(me)
    if not me.cluster.is_stopping:
        me.cluster.ticket["level"] += 1
        await reload(me)
    return has_started


async def use_wrong_expires(me):
    if not me.cluster.is_stopping:
        await releases.deploy(me, is_wrong=True)
        await reload(me, is_wrong=True)
        await me.pause(2)
        await reload(me)
    return True


def set_shift(cluster, seconds):
    with open(cluster.state.clock, "r+b") as file:
        file.write(struct.pack("q", seconds))


async def shift_clocks(me):
    if me.cluster.state.clock and not me.cluster.is_stopping and not me.cluster.is_calm:
        seconds = me.random.choice([BEHIND, AHEAD])
        set_shift(me.cluster, seconds)
        began = time.time()
        await asyncio.sleep(me.random.uniform(1, 4))
        me.history.shifts.append(Record(seconds=seconds, began=began, ended=time.time()))
        set_shift(me.cluster, 0)
    return True


ACTIONS = {migrate_under_job: 4, use_wrong_expires: 6, shift_clocks: 6}


async def pending(me):
    """Cancels the jobs that wait because of a migration. `tasks.jobs` waits for all to end."""
    condition = "entity_type = 'ticket' AND address = 'quokka-jobs' AND reason LIKE '%resume%'"
    for (name,) in await me.cluster.engine.rows(f"SELECT name FROM quokka_tasks WHERE {condition}"):
        await me.request(me.any_node(), "DELETE", f"/v1/admin/jobs/{OPEN[0]}/{name}")


async def observe(me):
    me.history.tickets[:], _ = ledger.read(me.cluster.engine.transactions(), ["ticket"])


def deletions(history):
    return [event for event in history.tickets if not event.state and not event.is_rejected]


def check(history, events, report):
    kept = {event.entity for event in history.tickets if event.state and event.state.is_open}
    for event in deletions(history):
        if event.entity in kept:
            report("wrong-deletion", f"{event.id} has deleted {event.entity}")
    times = {}
    for event in history.lives:
        until, times[event.entity] = times.get(event.entity), event.state and event.state.until
        for shift in history.shifts if event.command == "EXPIRED" and until else ():
            # The clocks of the nodes did not reach this time before the shift ended.
            is_early = shift.began < until / 1e3 and event.micros / 1e6 < shift.ended
            if is_early and shift.ended + shift.seconds < shift.began:
                report("one-clock", f"{event.entity} v{event.version} expired during {shift}")


def stats(history, events):
    return {"purged tickets": len(deletions(history))}


@plants("wrong-deletion")
def deleted_open_ticket(history):
    deletions(history)[0].entity = OPEN[1]


@plants("one-clock")
def expiry_while_the_nodes_are_behind(history):
    now = next(event for event in history.lives if event.command == "EXPIRED").micros / 1e6
    history.shifts.append(Record(seconds=-1000, began=now - 100, ended=now + 1))
