"""Tests the checker with anomalies that it must report, and near misses that it must accept."""

import dataclasses
from collections.abc import Iterator
from typing import Any

from serializable import timelines
from serializable.graph import Graph
from serializable.operation import ENDED, Anomaly, Operation, Step
from serializable.timelines import Primary

X1, X2, Y1, Y2 = (("write", key, value) for key in "xy" for value in (1, 2))


def read(key: str, *values: int) -> Step:
    return "read", key, list(values)


def at(time: float, *steps: Step, **fields: Any) -> Operation:
    return Operation(list(steps), **{"began": time, "ended": time + 0.5, **fields})


def command(time: float, command_id: str, *steps: Step) -> Operation:
    planned = [step for step in steps if step[0] != "read"]
    return at(time, *steps, command_id=command_id, is_recorded=True, planned=planned)


# The steps of concurrent operations, which are added to a real history.
CONCURRENT: list[tuple[str, list[list[Step]]]] = [
    ("G0", [[X1, Y2], [X2, Y1], [read("x", 1, 2), read("y", 1, 2)]]),
    ("G1a", [[("undone", [X1])], [read("x", 1)]]),
    ("G1a", [[("read", "x", ENDED)]]),
    ("G1b", [[X1, X2], [read("x", 1)], [read("x", 1, 2)]]),
    ("G1c", [[X1, read("y", 1)], [Y1, read("x", 1)]]),
    ("G-single", [[read("x"), X1, read("y"), Y1], [read("x", 1), read("y")]]),
    ("G2", [[read("y"), read("x"), X1], [read("x"), read("y"), ("last", "y", 1)]]),
    ("lost-write", [[X1], [read("x")]]),
    ("applied-twice", [[X1], [read("x", 1, 1)]]),
    ("ended-twice", [[("last", "x", 1)], [("last", "x", 2)]]),
    ("incompatible-order", [[X1], [X2], [read("x", 1, 2)], [read("x", 2, 1)]]),
    ("internal", [[read("x"), X1, read("x")]]),
    ("non-repeatable-read", [[X1], [read("x"), read("x", 1)]]),
]

# The replica has everything before 2, the primary fails at 6, and the command "lost" is lost.
FAILOVER = [Primary({"kept", "lost"}, {"lost"}, 2, 6, 7), Primary({"kept", "new"})]
KEPT = command(3, "kept", read("x"), X1)
LOST = command(4, "lost", read("x", 1), X2, read("y"), Y1)
ACROSS_FAILOVER: list[tuple[str | None, list[Operation]]] = [
    (None, [KEPT, LOST, at(5, read("y", 1)), command(8, "new", read("x", 1), read("y"), Y2)]),
    # A read after the failover sees a part of the lost commit.
    ("G1a", [KEPT, LOST, at(8, read("y", 1))]),
    # A commit that depends on the lost one survives.
    ("G1a", [command(3, "lost", read("x"), X1), command(4, "kept", read("x", 1), read("y"), Y1)]),
    # A commit that the new primary has is not seen.
    ("G-single-realtime", [KEPT, LOST, at(8, read("x"))]),
    # A command was acknowledged before it was committed.
    ("G-single-realtime", [command(1, "lost", read("x"), X1), at(8, read("x"))]),
    # The commits that are about to be lost are checked too.
    ("G-single", [KEPT, LOST, at(5, read("x", 1, 2), read("y"))]),
]

# Reads between the two phases of a commit, and after both.
COMMIT = at(1, read("x"), X1, read("y"), Y1, ended=4)
HALF_VISIBLE = [
    COMMIT,
    at(2, read("x", 1), is_single_read=True),
    at(3, read("y"), is_single_read=True),
]
BY_ENGINE: list[tuple[str | None, bool, list[Operation]]] = [
    ("G-single-realtime", False, HALF_VISIBLE),
    (None, True, HALF_VISIBLE),
    ("G-single-realtime", True, [COMMIT, at(2, read("x", 1)), at(3, read("y"))]),
    ("stale-read", True, [COMMIT, at(5, read("y"), is_single_read=True)]),
]


def results(
    history: list[Operation], has_two_phase_commit: bool
) -> Iterator[tuple[str | None, list[Anomaly]]]:
    """The rule that each plant breaks, or None, and what the checker reports. `history` has no
    anomaly, and ends with a read of a write that was acknowledged before it."""
    for rule, operations in CONCURRENT:
        planted = history + [Operation(steps) for steps in operations]
        yield rule, Graph(planted, has_two_phase_commit).anomalies
    [(_, key, values)] = history[-1].steps
    planted = [*history[:-1], dataclasses.replace(history[-1], steps=[read(key, *values[:-1])])]
    rule = "stale-read" if has_two_phase_commit else "G-single-realtime"
    yield rule, Graph(planted, has_two_phase_commit).anomalies
    for rule, planted in ACROSS_FAILOVER:
        graphs = map(Graph, timelines.split(planted, FAILOVER, {}))
        yield rule, [anomaly for graph in graphs for anomaly in graph.anomalies]
    for rule, is_two_phase, planted in BY_ENGINE:
        yield rule, Graph(planted, is_two_phase).anomalies


def prove(history: list[Operation], has_two_phase_commit: bool) -> tuple[list[Anomaly], int]:
    """The plants that the checker gets wrong, and the number of anomalies that it finds."""
    wrong, count = [], 0
    for number, (rule, anomalies) in enumerate(results(history, has_two_phase_commit)):
        reported = sorted(dict(anomalies))
        count += rule in reported
        if rule not in (reported or [None]):
            wrong.append(("plant", f"plant {number} gives {reported} instead of {rule}"))
    return wrong, count
