"""Reads are linearizable, a replica honours `?min=`, and all routes agree with the final log."""

import bisect
import collections
import json
import math
import re

import model
from client import entity_of
from events import could_be_read, key, until
from history import Record, stable_part, verdict
from plants import HOT, acknowledged, plants, refusal

LISTS = ["reads", "replica_reads", "lookups", "listed", "histories", "final"]
HISTORIES = (HOT, "journal/j0", model.POOL[0], model.PAYERS[0], model.MEMBERS[0])


async def read_entity(me, entries, entity, query="", **more):
    node, began = me.any_node(), me.history.now()
    status, text, _ = await me.request(node, "GET", f"/v1/entities/{entity}{query}")
    if status in (200, 404):
        document = json.loads(text) if status == 200 else {}
        entries.append(
            Record(
                entity=entity,
                node=node,
                began=began,
                ended=me.history.now(),
                version=document.get("version"),
                mark=model.mark(document.get("state")),
                **more,
            )
        )


async def read_many(me, entities):
    """A batch read, which a node may validate by the heads of partitions."""
    node, began = me.any_node(), me.history.now()
    status, text, _ = await me.request(node, "POST", "/v1/reads", {"entities": entities})
    if status == 200:
        add_reads(me, node, began, json.loads(text)["entities"])


async def read_page(me, entity_type):
    node, began = me.any_node(), me.history.now()
    status, text, _ = await me.request(node, "GET", f"/v1/entities/{entity_type}?include=state")
    if status == 200:
        add_reads(me, node, began, json.loads(text)["entities"])


def add_reads(me, node, began, documents):
    me.history.reads.extend(
        Record(
            entity=entity_of(document),
            node=node,
            began=began,
            ended=me.history.now(),
            version=document.get("version"),
            mark=model.mark(document.get("state")),
        )
        for document in documents
    )


async def look_up(me, entity, command_id):
    """Requests the recorded response to a command."""
    node, began = me.any_node(), me.history.now()
    status, text, _ = await me.request(node, "GET", f"/v1/entities/{entity}/commands/{command_id}")
    if status:
        code = json.loads(text).get("code")
        kind = verdict(status, code)
        me.history.lookups.append(
            Record(
                entity=entity,
                id=command_id,
                node=node,
                began=began,
                ended=me.history.now(),
                kind=kind,
                code=code,
                response_text=stable_part(text) if kind == "yes" else None,
            )
        )


async def reader(me):
    random, cluster, newest = me.random, me.cluster, me.history.newest
    while not cluster.is_stopping:
        share = random.random()
        if share < 0.15 and cluster.used:
            entity, _, _, command_id, _ = random.choice(cluster.used)
            if entity != "account/*":
                await look_up(me, entity, command_id)
        else:
            entity = random.choice([HOT, "account/a1", *random.sample(list(newest), 2)])
            version = (
                random.randrange(1, newest[entity] + 1)
                if share > 0.8 and entity in newest
                else None
            )
            await read_entity(
                me,
                me.history.reads,
                entity,
                f"?version={version}" if version else "",
                wanted=version,
            )
        await me.pause(0.05)


async def batch_reader(me):
    while not me.cluster.is_stopping:
        entity_type = me.random.choice(list(me.history.newest)).partition("/")[0]
        if me.random.random() < 0.3:
            await read_page(me, entity_type)
        else:
            known = [entity for entity in me.history.newest if entity.startswith(f"{entity_type}/")]
            await read_many(me, known[:100])
        await me.pause(0.2)


async def replica_reader(me):
    """Reads with the token of a recent command, which the replica may or may not have yet."""
    while not me.cluster.is_stopping:
        attempt = me.random.choice(me.history.commands[-me.random.choice([1, 1, 10, 100]) :])
        if attempt.kind == "yes" and attempt.entity != "account/*":
            query = "?min=" + re.search('"token":"([^"]+)"', attempt.response_text)[1]
            await read_entity(
                me,
                me.history.replica_reads,
                attempt.entity,
                query,
                id=attempt.id,
                least=attempt.version,
            )
        await me.pause(0.05)


CLIENTS = {reader: 2, batch_reader: 1, replica_reader: 1}


async def observe(me):
    history = me.history
    history.listed[:] = [
        [f"{entity_type}/{entity['entity_id']}", entity["version"]]
        for entity_type in model.TYPES
        async for entity in me.pages(f"/v1/entities/{entity_type}?limit=500", "entities", "after")
    ]
    history.histories[:] = [
        [entity, event["version"], event["event_id"], event["command_id"]]
        for entity in HISTORIES
        if entity in dict(history.listed)
        async for event in me.pages(f"/v1/entities/{entity}/events?limit=500", "events", "after")
    ]
    history.final.clear()
    for entity, version in history.listed:
        for node in range(me.cluster.size) if version > 1 else [me.any_node()]:
            status, document = await me.read(node, f"/v1/entities/{entity}")
            history.final.append(
                Record(
                    entity=entity,
                    node=node,
                    status=status,
                    version=document.get("version"),
                    mark=model.mark(document.get("state")),
                )
            )


class Shown:
    """The versions that clients have seen, and when, by entity. A lost version constrains later
    reads only until its failover."""

    def __init__(self, history, events, attempts):
        found = collections.defaultdict(lambda: collections.defaultdict(list))

        def add(entity, at, of, what):
            if of and of[0].mark is not None:  # it exists
                end = min(event.until for event in of)
                found[entity][end].append((at, of[0].version, what))

        for of_command in attempts.values():
            for attempt in of_command:
                if attempt.events:
                    add(
                        attempt.events[0].entity,
                        attempt.ended,
                        attempt.events,
                        f"the response to {attempt.id}",
                    )
        for follower in history.followers:
            for event in follower.events:
                of = events.shown(event.entity, event.version, event.mark)
                add(event.entity, event.at, of, f"the feed ({follower.name})")
        for read in history.reads:
            if read.version and not read.wanted:
                of = events.shown(read.entity, read.version, read.mark)
                add(read.entity, read.ended, of, "a read")
        self.found = {}
        for entity, ends in found.items():
            self.found[entity] = {end: self.rising(shown) for end, shown in ends.items()}

    @staticmethod
    def rising(shown):
        """The times, and the highest version up to each."""
        times, highest = [], []
        for at, version, what in sorted(shown):
            times.append(at)
            highest.append(max((version, what), highest[-1]) if highest else (version, what))
        return times, highest

    def least(self, entity, began, ended):
        """The lowest version that a read in this interval may return, and what showed it."""
        least = (0, None)
        for end, (times, highest) in self.found.get(entity, {}).items():
            place = bisect.bisect_left(times, began)
            if end > ended and place:
                least = max(least, highest[place - 1], key=lambda shown: shown[0])
        return least


def check(history, events, report):
    attempts = events.attempts
    check_final(history, events, report)
    for read in history.replica_reads:
        check_replica_read(read, events, report)
    check_commands(events, attempts, report)
    shown = Shown(history, events, attempts)
    for read in history.reads:
        check_read(read, events, shown, report)
    for attempt in history.commands:
        if attempt.code not in ("entity-not-found", "version-mismatch"):
            continue
        least, what = shown.least(attempt.entity, attempt.began, attempt.ended)
        if not attempt.version and events.may_be_absent(attempt.entity, least):
            continue
        if (attempt.version or 0) < least or (
            attempt.version and attempt.version == attempt.if_version
        ):
            report(
                "wrong-error",
                f"{attempt.entity} {attempt.id}: node {attempt.node} returned {attempt.code} "
                f"(version {attempt.version}), "
                f"though {what} had shown version {least}",
            )


def check_commands(events, attempts, report):
    """A command that had returned before another one began comes before it."""
    for entity, found in events.by_entity.items():
        latest, of = -math.inf, None
        for event in found:
            of_command = attempts.get(key(entity, event.id), [])
            began = min(
                (attempt.began for attempt in of_command if attempt.kind != "no"), default=-math.inf
            )
            ended = min(
                (attempt.ended for attempt in of_command if until(attempt) == math.inf),
                default=math.inf,
            )
            if ended < latest:
                report(
                    "real-time",
                    f"{entity}: {event.id} (version {event.version}) had returned "
                    f"{latest - ended:.4f} s before {of} began",
                )
            if began > latest:
                latest, of = began, f"{event.id} (version {event.version})"


def check_read(read, events, shown, report):
    entity, version, wanted = read.entity, read.version, read.wanted
    least, what = shown.least(entity, read.began, read.ended)
    if version and not any(
        could_be_read(event, read.began) for event in events.shown(entity, version, read.mark)
    ):
        report(
            "read",
            f"{entity} version {version}: node {read.node} returned a state not in the log",
        )
    if wanted:
        was_there = (
            wanted <= least
            and entity not in events.ever_closed
            and all(event.mark is not None for event in events.by_place.get((entity, wanted), []))
        )
        if version != wanted and (version or was_there):
            report(
                "stale",
                f"{entity} at version {wanted}: node {read.node} returned {version}, "
                f"though {what} had shown version {least}",
            )
    elif (version or 0) < least and (version or not events.may_be_absent(entity, least)):
        report(
            "stale",
            f"{entity}: node {read.node} shows version {version}, "
            f"though {what} had shown version {least}",
        )


def check_replica_read(read, events, report):
    """A replica may return events that a failover lost, so a match in any log is accepted."""
    what = f"{read.entity}: node {read.node} shows version {read.version}"
    if read.version and not events.shown(read.entity, read.version, read.mark):
        report("read", f"{what} with a state that is not in the log")
    is_stale = (
        read.version < read.least
        if read.version
        else not events.may_be_absent(read.entity, read.least)
    )
    if is_stale and not events.was_lost(read.entity, read.id):
        report("stale-replica", f"{what} for the token of version {read.least}")


def check_final(history, events, report):
    newest = {entity: found[-1] for entity, found in events.by_entity.items()}
    for found in history.final:
        event = newest.get(found.entity)
        if not event or (found.status, found.version, found.mark) != (
            200,
            event.version,
            event.mark,
        ):
            report(
                "final",
                f"node {found.node} shows {found.entity} at version {found.version} "
                f"({found.status}), "
                f"the log at {event and event.version}",
            )
    there = sorted(
        [entity, event.version] for entity, event in newest.items() if event.mark is not None
    )
    if sorted(history.listed) != there:
        report("list", f"{len(history.listed)} entities are listed, but {len(there)} exist")
    for entity in {found[0] for found in history.histories}:
        expected = [
            [entity, event.version, event.event_id, event.id] for event in events.by_entity[entity]
        ]
        if [found for found in history.histories if found[0] == entity] != expected:
            report("history", f"{entity}: its event history differs from the log")


@plants("real-time")
def wrong_order_in_time(history):
    late = max(acknowledged(history, entity=HOT, via="one"), key=lambda attempt: attempt.version)
    late.began, late.ended = 0.001, 0.002


@plants("wrong-error")
def wrong_not_found(history):
    attempt = acknowledged(history, entity=HOT)[-1]
    history.commands.append(Record(refusal(attempt), id="nobody"))


@plants("stale")
def old_read(history):
    last = acknowledged(history, entity=HOT)[-1]
    times = {"began": last.ended + 1, "ended": last.ended + 2}
    history.reads.append(Record(entity=HOT, node=0, version=last.version - 1, **times))


@plants("history")
def skipped_in_history(history):
    del history.histories[5]


@plants("list")
def missing_in_list(history):
    history.listed.pop()


@plants("final")
def old_document(history):
    history.final[0].version -= 1


@plants("read")
def invented_state(history):
    next(read for read in history.reads if read.version).mark += 1


@plants("stale-replica")
def replica_before_token(history):
    read = next(read for read in history.replica_reads if read.version)
    read.least = read.version + 1
