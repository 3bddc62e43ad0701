"""Responses to commands agree with the log, on every attempt and every node."""

import collections
import math

import model
from events import could_be_read, is_system, key, partition, until
from history import UNAVAILABLE, Record
from plants import HOT, answered, last_event, plants, refusal

# The errors that the migrated types may return. The modelled ones provoke others on purpose.
EXPECTED = (*UNAVAILABLE, "entity-not-found", "entity-exists", "version-mismatch", "erased", "rejected")


def check(history, events, wrong):
    tries, committed = events.tries, {}
    for found in events.by_partition.values():
        committed |= events.committed_by(sorted(found, key=lambda event: event.event_id))
    for command, of_command in tries.items():
        who = f"{command[0]} {command[1]}"
        check_told(who, events, of_command, events.by_command.get(command, []), wrong)
        for event in events.by_command.get(command, []):
            check_makers(who, event, of_command, wrong)
        event = events.recorded(command)
        since = committed[event.entity, event.version] if event else math.inf
        check_denials(who, events, of_command, since, wrong)
    for event in events.last:
        if key(event.entity, event.id) not in tries and not is_system(event):
            wrong("phantom", f"{event.entity} version {event.version} {event.id} was never sent")
    check_errors(history, events, wrong)
    check_memory(events, tries, wrong)
    check_lookups(history, events, tries, wrong)
    check_order(events, tries, wrong)


def check_told(who, events, of_command, recorded, wrong):
    """Each answer is what the log says, in the same bytes every time."""
    texts = collections.defaultdict(set)
    for told in of_command:
        if told.kind != "yes":
            continue
        if not told.events:
            rule = "answers" if recorded else "lost"
            wrong(rule, f"{who}: node {told.node} told {told.answer}, the log says {list(map(brief, recorded))}")
        if len(told.events) == 1:
            [event] = told.events
            texts[event.event_id, event.until].add(told.answer)
            is_mismatch = (told.command, told.request) != (event.command, event.request)
            if told.is_mismatch not in (None, is_mismatch):
                asked = f"{told.command} {told.request}"
                wrong("mismatch", f"{who}: marked {told.is_mismatch}; asked {asked}, recorded {brief(event)}")
    for answers in texts.values():
        if len(answers) > 1:
            wrong("answers", f"{who}: {len(answers)} answers to one command: {sorted(answers)[:2]}")


def brief(event):
    return f"version {event.version} {event.command} {event.request} -> {event.response}"


def check_makers(who, event, of_command, wrong):
    """Somebody must have been told that an event happened, or that nobody knows. Who had no answer yet when it was taken
    back may have been told anything since."""
    makers = [told for told in of_command
              if told.kind == "unknown" or told.ended > event.until or any(event is one for one in told.events)]
    if not makers:
        told = [(told.via, told.node, told.code, round(told.ended - told.began, 2)) for told in of_command]
        wrong("ghost", f"{who}: recorded as version {event.version}, and told {told}")
    demanded = [told.if_version for told in makers if told.if_version]
    if demanded and len(demanded) == len(makers) and event.version - 1 not in demanded:
        wrong("if-match", f"{who}: demanded version {demanded}, became {event.version}")


def check_denials(who, events, of_command, committed_by, wrong):
    """A recorded command is never refused later, unless one of its entities was erased."""
    for told in of_command:
        if told.kind != "no" or told.code in UNAVAILABLE or events.ever_closed.intersection(told.entities or [told.entity]):
            continue
        if committed_by < told.began or any(other.ended < told.began and until(other) > told.ended for other in of_command):
            wrong("denied", f"{who}: recorded, but node {told.node} later returned {told.code}")


def check_errors(history, events, wrong):
    for told in history.commands + history.bundles:
        entities, code = told.entities or [told.entity], told.inner or told.code
        what = f"{entities} {told.id or told.commands}: node {told.node} returned {code}"
        if code == "internal":
            wrong("internal", what)
        elif code == "erased" and not events.ever_closed.intersection(entities):
            wrong("unexpected", what)
        elif told.kind == "no" and code not in EXPECTED and model.type_of(entities[0]) in model.MIGRATED:
            wrong("unexpected", what)


def check_memory(events, tries, wrong):
    """What a failover took back is told no more once a node can know: after a moment, and after its next append to the
    partition."""
    appended = collections.defaultdict(lambda: math.inf)  # by failover, partition and node
    answers = [told for of_command in tries.values() for told in of_command if told.events]
    for told in answers:
        if not told.handled_by or told.is_replay or len(told.events) > 1:
            continue
        [event] = told.events
        for failover in events.failovers:
            if told.began > failover.back_at and event.until > told.ended and not failover.has_kept(event):
                place = (failover.lost_at, partition(event), told.handled_by)
                appended[place] = min(appended[place], told.ended)
    for told in answers:
        event = max(told.events, key=lambda event: event.until)
        if could_be_read(event, told.began):
            continue
        place = (event.failover.lost_at, partition(event), told.handled_by)
        if told.began > min(event.failover.known_at(told.node), appended[place]):
            age = told.began - event.failover.back_at
            wrong("remembered", f"{told.entity} {told.id}: node {told.node} answers with version {event.version}, "
                                f"{age:.2f} s after the failover that took it back")


def check_lookups(history, events, tries, wrong):
    for found in history.lookups:
        of_command = tries.get(key(found.entity, found.id), [])
        who = f"GET commands/{found.id} of {found.entity}"
        told = events.told(found.entity, found.id, found.answer) if found.kind == "yes" else []
        if found.kind == "yes" and not any(could_be_read(event, found.began) for event in told):
            wrong("answers", f"{who}: {found.answer}, which the log does not say")
        if found.code == "command-not-found":
            if any(told.ended < found.began and until(told) > found.ended for told in of_command):
                wrong("denied", f"{who}: not found, though answered before")


def check_order(events, tries, wrong):
    """Commands that one connection sends to one entity are handled in that order. One that got no
    response may still be waiting for the database, and land after later ones."""
    lines = collections.defaultdict(list)
    for command, of_command in tries.items():
        event = events.recorded(command)
        told = of_command[0]
        if event and told.line and len(of_command) == 1 and until(told) == math.inf:
            lines[told.line, event.entity].append((told.place, event.version, event.id))
    for (line, entity), sent in lines.items():
        sent.sort()
        for (_, version, first), (_, next_version, second) in zip(sent, sent[1:]):
            if next_version < version:
                wrong("order", f"{line} {entity}: {first} was sent before {second}, versions {version}, {next_version}")


@plants("lost")
def lost_event(history):
    history.log.remove(last_event(history))


@plants("answers")
def changed_replay(history):
    replay = next(told for told in history.commands if told.get("is_replay"))
    replay.answer = replay.answer.replace('"token":"', '"token":"x')


@plants("answers")
def changed_answer(history):
    told = answered(history, entity=HOT)[0]
    told.answer = told.answer.replace('"version":', '"version":1')


@plants("ghost")
def recorded_though_refused(history):
    answered(history)[0].update(kind="no", code="storage-unavailable")


@plants("denied")
def refused_though_recorded(history):
    told = answered(history)[0]
    history.commands.append(refusal(told))


@plants("phantom")
def event_of_nobody(history):
    last_event(history).id = "nobody"


@plants("order")
def pipelined_out_of_order(history):
    lines = collections.defaultdict(list)
    for told in answered(history, via="pipeline"):
        lines[told.line].append(told)
    first, second = next(line[:2] for line in lines.values() if len(line) > 1)
    first.place, second.place = second.place, first.place


@plants("mismatch")
def wrong_mark(history):
    next(told for told in history.commands if told.get("is_mismatch") is False).is_mismatch = True


@plants("remembered", is_after_failover=True)
def answered_from_memory(history):
    told = history.commands[-1]
    history.commands.append(Record(told, began=told.began + 10, ended=told.ended + 10, is_replay=True))


@plants("if-match")
def ignored_precondition(history):
    told = answered(history, entity=HOT)[0]
    told.if_version = told.version + 1


@plants("internal")
def internal_error(history):
    history.commands.append(Record(refusal(answered(history)[0]), id="nobody", code="internal"))


@plants("unexpected")
def failed_handler(history):
    told = answered(history, entity=model.PAYERS[0])[0]
    history.commands.append(Record(refusal(told), id="nobody", code="handler-failed"))


@plants("denied")
def lookup_misses_command(history):
    history.lookups.append(Record(refusal(answered(history)[0]), code="command-not-found"))
