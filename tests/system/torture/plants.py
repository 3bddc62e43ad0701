"""Planted faults, which prove that each rule of the checker can fail.

A feature module marks two kinds of functions. `@plants` changes a clean history, and the module's
own check must then report the rule. `@damages` changes the database after a clean run, which also
proves that the damage reaches the history.
"""

import collections
import json

import model
from events import partition
from history import Record

HOT = "account/a0"
PLANTS, DAMAGES = [], []


def plants(rule, is_after_failover=False):
    def add(plant):
        PLANTS.append((rule, plant, is_after_failover))
        return plant

    return add


def damages(*rules):
    def add(damage):
        DAMAGES.append((rules, damage))
        return damage

    return add


def first_event(history, command, **fields):
    """The first accepted event of this command, unless `fields` ask for a rejected one."""
    fields = {"command": command, "is_rejected": False, **fields}
    return next(
        event
        for event in history.log
        if all(event[name] == value for name, value in fields.items())
    )


def acknowledged(history, **fields):
    """The acknowledged commands that were sent only once."""
    attempts = collections.Counter((attempt.entity, attempt.id) for attempt in history.commands)
    return [
        attempt
        for attempt in history.commands
        if attempt.kind == "yes"
        and attempts[attempt.entity, attempt.id] == 1
        and all(attempt.get(name) == value for name, value in fields.items())
    ]


def last_event(history, entity=HOT):
    return max(
        (event for event in history.log if event.entity == entity), key=lambda event: event.version
    )


def refusal(attempt):
    times = {"began": attempt.ended + 1, "ended": attempt.ended + 2}
    return Record(attempt, kind="no", code="entity-not-found", version=None, line=None, **times)


def add_failover(history):
    """Appends an acknowledged deposit, and a failover that loses it."""
    last, end = last_event(history), max(attempt.ended for attempt in history.commands) + 1
    heads = {}
    for event in history.log:
        heads[partition(event)] = max(heads.get(partition(event), 0), event.event_id)
    command = {"command": "deposit", "request": {"amount": 5}, "id": "taken-back"}
    state, response, _ = model.run(last.state, *command.values())
    event = Record(
        last,
        **command,
        response=response,
        is_rejected=False,
        mark=model.mark(state),
        version=last.version + 1,
        event_id=heads[partition(last)] + 1,
    )
    history.failovers.append(
        Record(lost_at=end + 1, back_at=end + 2, heads=heads, lost=[event], noticed=1)
    )
    text = json.dumps({"version": event.version, "response": response, "token": "s_"})[1:-1]
    attempt = acknowledged(history, entity=HOT, via="one")[0]
    history.commands.append(
        Record(
            attempt,
            **command,
            began=end,
            ended=end + 0.1,
            version=event.version,
            response_text=text,
        )
    )
