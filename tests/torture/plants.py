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
    return next(event for event in history.log if all(event[name] == value for name, value in fields.items()))


def answered(history, **fields):
    """Commands that were answered, and sent only once."""
    tries = collections.Counter((told.entity, told.id) for told in history.commands)
    return [told for told in history.commands if told.kind == "yes" and tries[told.entity, told.id] == 1
            and all(told.get(name) == value for name, value in fields.items())]


def last_event(history, entity=HOT):
    return max((event for event in history.log if event.entity == entity), key=lambda event: event.version)


def refusal(told):
    times = {"began": told.ended + 1, "ended": told.ended + 2}
    return Record(told, kind="no", code="entity-not-found", version=None, line=None, **times)


def add_failover(history):
    """An answered deposit that a failover takes back, after all else."""
    last, end = last_event(history), max(told.ended for told in history.commands) + 1
    heads = {}
    for event in history.log:
        heads[partition(event)] = max(heads.get(partition(event), 0), event.event_id)
    command = {"command": "deposit", "request": {"amount": 5}, "id": "taken-back"}
    state, response, _ = model.run(last.state, *command.values())
    event = Record(last, **command, response=response, is_rejected=False, mark=model.mark(state),
                   version=last.version + 1, event_id=heads[partition(last)] + 1)
    history.failovers.append(Record(lost_at=end + 1, back_at=end + 2, heads=heads, lost=[event], noticed=1))
    answer = json.dumps({"version": event.version, "response": response, "token": "s_"})[1:-1]
    told = answered(history, entity=HOT, via="one")[0]
    history.commands.append(Record(told, **command, began=end, ended=end + 0.1, version=event.version, answer=answer))
