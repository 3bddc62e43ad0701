"""The phases of a run: setup, load under faults, recovery, draining, and the final observation."""

import asyncio

import failover
import features
import ledger
import plants
from client import Client, Unreadable
from storm import Storm

QUIET_ROUNDS = 3


async def live(cluster):
    """Returns the history as text."""
    for begin in features.hooks("begin"):
        await begin(client_for(cluster, begin))
    clients = [
        cluster.spawn(kind(Client(cluster, f"{kind.__name__}{number}")))
        for kind, count in features.collect("CLIENTS")
        for number in range(count)
    ]
    cluster.enter("faults")
    faults = cluster.spawn(inject_faults(cluster))
    operators = [
        cluster.spawn(operate(cluster, *one, faults)) for one in features.collect("ACTIONS")
    ]
    await faults
    cluster.enter("recovery")
    cluster.deadline = cluster.history.now() + cluster.time_limit
    # Under load, a busy machine may never serve a request within a short timeout.
    cluster.is_stopping = True
    await asyncio.gather(*(hook(client_for(cluster, hook)) for hook in features.hooks("recover")))
    await asyncio.gather(*clients, *operators)
    await wait_until_idle(cluster)
    cluster.enter("checks")
    cluster.ending.set()
    await observe(cluster)
    for task in cluster.tasks:
        if task.done():
            task.result()  # raises what a background task has raised
    return cluster.history.text()


def client_for(cluster, function):
    return Client(cluster, f"{function.__module__.split('.')[-1]}.{function.__name__}")


async def inject_faults(cluster):
    if cluster.is_calm:
        await asyncio.sleep(cluster.seconds)
    elif cluster.failovers:
        await Storm(cluster).fail_over_only(cluster.failovers)
    else:
        await Storm(cluster).run()


async def operate(cluster, action, mean_pause, faults):
    """Repeats an action during the faults, then until it has succeeded after the last failover."""
    me, history, succeeded = client_for(cluster, action), cluster.history, None

    async def attempt():
        nonlocal succeeded
        entry = {"kind": me.name, "began": history.now()}
        history.actions.append(entry)
        entry.update(is_done=await action(me), ended=history.now())
        succeeded = entry["began"] if entry["is_done"] else succeeded

    pause = me.random.uniform(0, min(mean_pause, cluster.seconds / 2))
    while not (await asyncio.wait([faults], timeout=pause))[0]:
        await cluster.until_load_resumes()
        await attempt()
        pause = me.random.uniform(0, 2 * mean_pause)
    await cluster.ready(cluster.time_limit)
    while not succeeded or any(succeeded < one["back_at"] for one in history.failovers):
        if cluster.is_overdue:
            history.problem("stuck", f"{me.name} did not succeed after the last fault")
            return
        await attempt()
        await asyncio.sleep(0.2)


async def wait_until_idle(cluster):
    """Waits until no feature has pending work, and the log has stopped growing."""
    history, hooks = cluster.history, features.hooks("pending")
    clients = [client_for(cluster, hook) for hook in hooks]
    heads, quiet_rounds = None, 0
    while quiet_rounds < QUIET_ROUNDS:
        pending = await asyncio.gather(*(hook(me) for hook, me in zip(hooks, clients)))
        pending = [text for text in pending if text]
        before, heads = heads, await failover.read_heads(cluster.engine)
        quiet_rounds = 0 if pending or heads != before else quiet_rounds + 1
        if not quiet_rounds and before and cluster.is_overdue:
            for text in pending or ["the log keeps growing"]:
                history.problem("not-idle", text)
            return
        await asyncio.sleep(0.3)


async def observe(cluster):
    history = cluster.history

    async def guarded(hook):
        try:
            await hook(client_for(cluster, hook))
        except Unreadable as error:
            history.problem("unreadable", str(error))

    await asyncio.gather(*map(guarded, features.hooks("observe")))
    history.log[:], history.task_changes[:] = ledger.read(cluster.engine.transactions())
    failover.read_lost(cluster)


async def damage(cluster):
    """Damages the database after a calm run, and observes it again."""
    for _, function in plants.DAMAGES:
        await function(client_for(cluster, function))
    await observe(cluster)
