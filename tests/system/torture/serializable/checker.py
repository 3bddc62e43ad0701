"""Checks the history of a run, and then the checker itself."""

import collections

from history import Record
from serializable import cycles, plants, timelines
from serializable.graph import Graph
from serializable.operation import Anomaly, Operation
from serializable.timelines import Primary


def check(history: Record) -> tuple[list[Anomaly], dict[str, int]]:
    """Returns the violations and the statistics of the run."""
    [setup] = history.setup
    operations = [Operation(**record) for record in history.operations]
    primaries = read_primaries(history)
    graphs = [
        Graph(timeline, setup.has_two_phase_commit)
        for timeline in timelines.split(operations, primaries, dict(history.creations))
    ]
    anomalies = [anomaly for graph in graphs for anomaly in graph.anomalies]
    anomalies += [
        ("replay", f"a retry of {one.command_id} got a different response")
        for one in operations
        if one.is_replay_different and not any(lost.may_have_lost(one) for lost in primaries)
    ]
    stats = dict(sorted(collections.Counter(f"{one.name}s" for one in operations).items()))
    stats |= {f"{kind} edges": graphs[-1].count(kind) for kind in ("ww", "wr", "rw")}
    stats |= {"faults": len(history.faults), "failovers": len(history.failovers)}
    stats["commands lost"] = sum(
        any(one.command_id in primary.lost_ids for primary in primaries) for one in operations
    )
    violations = [(rule, text) for rule, text in history.problems]
    if setup.is_without_guards:
        stats["expected cycles"] = count_cycles(anomalies)
        if not stats["expected cycles"]:
            violations.append(("plant", "the guards are disabled, but there is no cycle"))
        return violations, stats
    violations += [(rule, str(evidence)) for rule, evidence in anomalies]
    if not violations:
        violations, stats["planted anomalies found"] = plants.prove(
            graphs[-1].history, setup.has_two_phase_commit
        )
    return violations, stats


def count_cycles(anomalies: list[Anomaly]) -> int:
    return sum(rule in cycles.NAMES for rule, _ in anomalies)


def read_primaries(history: Record) -> list[Primary]:
    """`history.logs` is empty if there was no failover."""
    logs = [set(log) for log in history.logs] or [set()]
    former = [
        Primary(log, set(entry.lost_ids), entry.replicated_at, entry.lost_at, entry.back_at)
        for log, entry in zip(logs, history.failovers)
    ]
    return [*former, Primary(logs[-1])]
