"""Once a deploy or a rollback has returned, no command runs on earlier code.

An operator alternates between releases and files. Each deploy has a new build of the modelled
types, and the newest files of the others, so it also activates migrations, constraints and indexes.
"""

import itertools
import json
import math

import model
from history import Record
from plants import HOT, plants

LISTS = ["releases"]
STATEMENTS = [r"INSERT INTO \W?quokka_releases", "UPDATE quokka_log, quokka_rules, quokka_meta"]
PATH = "/v1/admin/releases"
FIRST_BUILD = 1_000_000  # the builds in the files of nodes are lower
FILES = "files"


async def configure(cluster):
    cluster.state.builds = itertools.count(FIRST_BUILD)
    return {"HANDLERS__DEPLOY": "true"}


async def change(me, kind, builds, method, body=None):
    """Sends a request after which the nodes serve one of these builds. Returns its record."""
    entry = Record(kind=kind, builds=builds, began=me.history.now())
    me.history.releases.append(entry)
    timeout = 60 if me.cluster.is_stopping or not me.history.faults else 15
    status, text, _ = await me.request(me.any_node(), method, PATH, body, timeout=timeout)
    if status == 200:
        entry.update(ended=me.history.now(), number=json.loads(text)["release"])
    return entry


async def deploy(me, is_wrong=False):
    build, code = next(me.cluster.state.builds), me.cluster.state.code
    entities = {f"{name}.js": model.source(name, build) for name in model.MODELLED}
    entities |= {f"{name}.js": model.migrated_source(name, **code) for name in model.MIGRATED}
    entities |= {f"{name}.js": model.expiring_source(name) for name in model.EXPIRING}
    entities["ticket.js"] = model.ticket_source(**me.cluster.ticket, is_wrong=is_wrong)
    views = model.view_sources(code["variant"])
    # Removing an index removes a column, which callers may have used. A job may wait.
    body = {"entities": entities, "views": views, "allow": ["callers", "tasks"]}
    return await change(me, "deploy", [build], "POST", body)


async def turn_off(me):
    return await change(me, "off", [FILES], "DELETE")


async def begin(me):
    await deploy(me)
    await me.do(HOT, "deposit", {"amount": 1})


async def deploy_and_roll_back(me):
    """A rollback fails if a migration was added since."""
    earlier = [one.number for one in me.history.releases if one.kind == "deploy" and one.ended]
    steps = [await deploy(me)]
    await me.pause(0.5)
    if earlier:
        # After a failover, a number may belong to another release.
        builds = [one.builds for one in me.history.releases if one.number == earlier[-1]]
        body = {"rollback": earlier[-1]}
        steps.append(await change(me, "rollback", sum(builds, []), "POST", body))
        await me.pause(0.5)
    steps.append(await turn_off(me))
    return len(steps) == 3 and all(step.ended for step in steps)


ACTIONS = {deploy_and_roll_back: 4}


def stats(history, events):
    kinds = [one.kind for one in history.releases if one.ended]
    return {
        "deploys": kinds.count("deploy"),
        "rollbacks": kinds.count("rollback"),
        "events of releases": sum(build_of(event) not in (None, FILES) for event in events.last),
    }


def build_of(event):
    is_modelled = model.type_of(event.entity) in model.MODELLED
    build = event.response.build if is_modelled and event.response else None
    return FILES if build is not None and build < FIRST_BUILD else build


def check(history, events, report):
    for command, attempts in events.attempts.items():
        event = events.recorded(command)
        began = min(attempt.began for attempt in attempts)
        before = [one for one in history.releases if one.ended and one.ended < began]
        if not event or build_of(event) is None or not before:
            continue
        last = max(before, key=lambda one: one.began)
        known = events.acknowledged.get((event.entity, event.version), math.inf)
        if any(last.began < one.back_at and one.lost_at < known for one in events.failovers):
            continue
        # A request without a response may take effect at any later time.
        possible = [one for one in history.releases if not one.ended or one.ended > last.began]
        if not any(build_of(event) in one.builds for one in possible):
            report(
                "old-code",
                f"{event.entity} {event.id} was sent at {began:.1f} s and ran on build "
                f"{event.response.build}, although the {last.kind} returned at {last.ended:.1f} s",
            )


@plants("old-code")
def deploy_without_effect(history):
    history.releases[:] = [Record(history.releases[0], builds=[-1])]
