"""Turns the row changes that a database committed into events and task changes.

This is the checker's ground truth. It does not pass through quokka, and it still contains
the events that were archived or erased afterwards.
"""

import json

import model

EVENT_TABLES = (*model.TYPES, *model.EXPIRING, "ticket")
TABLES = (*EVENT_TABLES, "quokka_tasks")
EVENT_COLUMNS = """shard event_id entity_id version command_id command_name outcome handler_version
    request response state handled_at committed_at state_base bundle_id bundle_size bundle_index
    caller shape tasks""".split()
TASK_COLUMNS = "entity_type entity_id name shard version address planned_at".split()
CONDITION_SHARD = 65535  # holds a condition's placeholder row until its transaction ends
PADDING = ("notes", "pad")  # large fields, which only the state's checksum covers


def read(transactions, types=model.TYPES):
    """The events and the changes of `quokka_tasks`, each with the number of its commit."""
    events, task_changes, states = [], [], {}
    for commit, transaction in enumerate(transactions):
        for table, before, after in transaction.changes:
            if table == "quokka_tasks" and (before or after)[0] in types:
                task_changes.append({"commit": commit, **task_change(before, after)})
            elif table in types and not before and after[0] != CONDITION_SHARD:
                row = dict(zip(EVENT_COLUMNS, after))
                events.append({"commit": commit, **event(table, row, states)})
    return events, task_changes


def task_change(before, after):
    def brief(row):
        return row and {"version": row[4], "planned": row[6]}

    entity_type, entity_id, name = (before or after)[:3]
    entity = f"{entity_type}/{entity_id}"
    return {"entity": entity, "name": name, "before": brief(before), "after": brief(after)}


def event(table, row, states):
    """`states` has the newest state of each entity, to which a row may hold only a patch."""
    entity = f"{table}/{row['entity_id']}"
    request, response, state, tasks = (
        json.loads(row[name] or "null") for name in ("request", "response", "state", "tasks")
    )
    if row["state_base"] is not None:
        state = patched(states[entity], state)
    states[entity] = state
    brief = state and {name: value for name, value in state.items() if name not in PADDING}
    return {
        "entity": entity,
        "shard": row["shard"],
        "event_id": row["event_id"],
        "version": row["version"],
        "id": row["command_id"],
        "command": row["command_name"],
        "request": request,
        "response": response,
        "is_rejected": row["outcome"] in (2, "rejected"),  # an ENUM, or SQLite's text
        "handler": row["handler_version"],
        "state": json.loads(json.dumps(brief)),  # a copy, because patches apply in place
        "mark": model.mark(state),
        "micros": row["committed_at"],
        "bundle": row["bundle_id"],
        "bundle_size": row["bundle_size"],
        "bundle_index": row["bundle_index"],
        "shape": row["shape"] or 0,
        "tasks": tasks,
    }


def patched(state, patch):
    """Applies a JSON Patch in place."""
    root = {"": state}
    for step in patch:
        *path, last = step["path"].split("/")
        parent = root
        for name in path:
            parent = parent[int(name) if isinstance(parent, list) else name]
        if isinstance(parent, list):
            last = len(parent) if last == "-" else int(last)
        if step["op"] == "remove":
            del parent[last]
        elif step["op"] == "add" and isinstance(parent, list):
            parent.insert(last, step["value"])
        else:
            parent[last] = step["value"]
    return root[""]
