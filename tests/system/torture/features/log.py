"""The log has no gaps and no duplicate commands, and its states match the model."""

import collections

import model
from events import key, partition
from history import Record
from plants import HOT, first_event, last_event, plants


def stats(history, events):
    deletions = sum(event.command == "leave" for event in events.last)
    return {"events": len(events.last), "deletions": deletions}


def check(history, events, report):
    """Checks the final log, and the part that each failover lost."""
    for name, found in events.by_partition.items():
        check_dense(f"event ids of {name}", [event.event_id for event in found], 1, report)
    builds, states = {}, {}
    for entity, found in events.by_entity.items():
        check_dense(f"versions of {entity}", [event.version for event in found], 1, report)
        states[entity] = {0: None}
        fold(found, states[entity], builds, report)
    for failover in events.failovers:
        check_lost(events, failover, states, builds, report)
    for command, found in events.by_command.items():
        if len([event for event in found if not event.failover]) > 1:
            report("doubled", f"{command} at versions {[event.version for event in found]}")
    check_succession(events, report)


def check_succession(events, report):
    newest = {}
    for event in events.last:
        last = newest.get(event.entity, Record(version=0))
        where = f"{event.entity} version {event.version} ({event.command})"
        if event.version != last.version + 1:
            report("commit-order", f"{where} was committed after version {last.version}")
        if (
            event.is_rejected
            and event.command != "ERASED"
            and (event.state, event.mark) != (last.state, last.mark)
        ):
            report("rejection", f"{where} was rejected, but changed the state")
        newest[event.entity] = event


def check_dense(what, numbers, first, report):
    if sorted(numbers) != list(range(first, first + len(numbers))):
        report("dense", f"{what}: {len(numbers)} from {first} up to {max(numbers)}")


def check_lost(events, failover, states, builds, report):
    """The lost events continue the log that both servers had."""
    of_partition, of_entity = collections.defaultdict(list), collections.defaultdict(list)
    for event in failover.events:
        of_partition[partition(event)].append(event)
        of_entity[event.entity].append(event)
        for other in events.by_command[key(event.entity, event.id)]:
            if other is not event and (
                other.failover is failover or (not other.failover and failover.has_kept(other))
            ):
                report(
                    "doubled",
                    f"{event.entity} {event.id}: versions {event.version}, {other.version} "
                    "of a lost log",
                )
    for name, found in of_partition.items():
        first = failover.heads.get(name, 0) + 1
        check_dense(f"lost event ids of {name}", [event.event_id for event in found], first, report)
    for entity, found in of_entity.items():
        found.sort(key=lambda event: event.version)
        kept = sum(map(failover.has_kept, events.by_entity.get(entity, [])))
        check_dense(
            f"lost versions of {entity}", [event.version for event in found], kept + 1, report
        )
        fold(found, {kept: states.get(entity, {0: None}).get(kept)}, builds, report)


def fold(events, states, builds, report):
    """Runs an entity's commands on the model from its last state, and keeps each new state."""
    if model.type_of(events[0].entity) not in model.MODELLED:
        return
    state = states[max(states)]
    for event in events:
        state, expected, is_rejected = model.run(state, event.command, event.request, event.id)
        response = dict(event.response or {})
        build = response.pop("build", None)
        mark = model.mark(state)
        where = (
            f"{event.entity} version {event.version} ({event.id} {event.command} {event.request})"
        )
        if (response, event.is_rejected, event.mark) != (expected, is_rejected, mark):
            likeness = "matches" if event.mark == mark else "differs from"
            report(
                "fold",
                f"{where}: {response}, the model expects {expected}; "
                f"its state {likeness} the model's",
            )
            return
        handler = (model.type_of(event.entity), event.handler)
        if build is not None and builds.setdefault(handler, build) != build:
            report(
                "handler", f"{where}: build {build} and {builds[handler]} under one handler version"
            )
        states[event.version] = state


@plants("doubled")
def doubled_event(history):
    event = last_event(history)
    history.log.append(Record(event, event_id=event.event_id + 1, version=event.version + 1))


@plants("dense")
def hole(history):
    last_event(history).version += 1


@plants("fold")
def wrong_response(history):
    first_event(history, "deposit", entity=HOT).response.balance += 1


@plants("fold")
def wrong_state(history):
    last_event(history, "journal/j0").mark += 1


@plants("dense", is_after_failover=True)
def hole_before_failover(history):
    history.failovers[0].lost[0].event_id += 1


@plants("commit-order")
def committed_backwards(history):
    history.log.reverse()


@plants("rejection")
def rejection_with_effect(history):
    first_event(history, "join", is_rejected=True).state = Record(email="new")


@plants("handler")
def two_builds_in_one_version(history):
    first_event(history, "deposit", entity=HOT).response.build += 1
