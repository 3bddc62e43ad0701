"""A job reaches every document that matches throughout, and none that does not match.

Jobs run on the `visit` documents of `features.lifetime`, which change, expire and are erased
meanwhile, and which checks that no command id is used twice. Some more documents always match.
"""

import collections

from features.lifetime import touch
from history import Record
from plants import plants

LISTS = ["jobs"]
STATEMENTS = ["UPDATE quokka_jobs", "'job "]
STEADY = [f"visit/steady{number}" for number in range(20)]
OWNER = STEADY[0]
PATH = "/v1/admin/jobs"


async def start(me, by_handler):
    name = f"j{len(me.history.jobs)}"
    me.history.jobs.append(Record(name=f"{OWNER}/{name}" if by_handler else name))
    # These filters are equivalent, but an index serves only the second.
    others = [{"mark": test} for test in (None, {"$lt": name}, {"$gt": name})]
    where = {"until": None} | me.random.choice([{"mark": {"$ne": name}}, {"$or": others}])
    job = {"type": "visit", "where": where, "run": "mark", "request": {"name": name}}
    path = f"/v1/entities/{OWNER}/start" if by_handler else f"{PATH}/{name}"
    statuses = [(await me.request(me.any_node(), "POST", path, job))[0] for _ in range(2)]
    return 200 in statuses


async def begin(me):
    for entity in STEADY:
        await touch(me, entity, None)
    await start(me, True)


async def start_any(me):
    return await start(me, me.random.random() < 0.5)


ACTIONS = {start_any: 3}


async def pending(me):
    condition = f"address = 'quokka-jobs' OR entity_id = '{OWNER.split('/')[1]}'"
    tasks = await me.cluster.engine.rows(f"SELECT name, reason FROM quokka_tasks WHERE {condition}")
    return f"jobs have not ended: {tasks[:3]}" if tasks else None


async def observe(me):
    for job in me.history.jobs:
        job.update((await me.read(me.any_node(), f"{PATH}/{job.name}"))[1])
        # A shard can lose acknowledged commands while another one keeps the end of their job.
        job.may_be_lost = me.cluster.engine.name == "vitess" and bool(me.history.failovers)


def finished(history):
    return [job for job in history.jobs if job.state == "finished"]


def check(history, events, report):
    states, reached, reports = {}, collections.defaultdict(set), {}
    for event in history.lives:
        if event.command == "mark":
            reached[event.id].add(event.entity)
            if not states.get(event.entity) or states[event.entity].until:
                report("job-filter", f"{event.id} ran on {states.get(event.entity)}")
        elif event.command == "done":
            reports[f"{OWNER}/{event.response}"] = event.request
        states[event.entity] = event.state
    for job in finished(history):
        entities, steady = reached[f"job {job.name}"], states.keys() & STEADY
        if job.may_be_lost:
            continue
        if missed := steady - entities:
            report("job-missed", f"{job.name} has not reached {missed}")
        # An erasure removes the command id by which a resumed job counts a document.
        if job.failed or not len(steady) <= job.accepted + job.rejected <= len(entities):
            report("job-counts", f"{job} has events on {len(entities)} documents")
        if "/" in job.name and reports.get(job.name, {}).get("accepted") != job.accepted:
            report("job-counts", f"{job} has reported {reports.get(job.name)}")


def stats(history, events):
    return {"jobs": len(finished(history))}


@plants("job-filter")
def document_that_did_not_match(history):
    next(event for event in history.lives if event.entity == STEADY[1]).state.until = 1


@plants("job-missed")
@plants("job-counts")
def job_without_events(history):
    finished(history)[0].update(name="other", may_be_lost=False)
