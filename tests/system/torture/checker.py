"""Checks a history against quokka's guarantees. A violation is a pair of rule and text."""

import json
import sys

import features
import plants
from events import Events
from history import load


def check(history, modules=None):
    """Returns the violations and the statistics of the run."""
    violations, stats, events = [tuple(one) for one in history.problems], {}, Events(history)
    for module in modules or features.modules():
        if hasattr(module, "check"):
            module.check(history, events, lambda *violation: violations.append(violation))
        if hasattr(module, "stats"):
            stats |= module.stats(history, events)
    violations += [("unused", f"the run has no {name}") for name in stats if not stats[name]]
    faults = {"faults": len(history.faults), "failovers": len(history.failovers)}
    return violations, {**stats, **faults, "events lost": len(events.lost)}


def prove(clean, damaged):
    """Returns the planted faults that the checker misses. The arguments are the serialized history
    of a fault-free run, before and after its database was damaged."""
    history = load(clean)
    plants.add_failover(history)
    with_failover = json.dumps(history)
    missed = [("nothing planted", f"{rule}: {text}") for rule, text in check(history)[0]]
    for rule, plant, is_after_failover in plants.PLANTS:
        history = load(with_failover if is_after_failover else clean)
        try:
            plant(history)
        except (StopIteration, LookupError, ValueError) as error:
            missed.append((plant.__name__, f"the history has nothing to plant it in: {error!r}"))
            continue
        violations, _ = check(history, [sys.modules[plant.__module__]])
        if rule not in (found := dict(violations)):
            missed.append((plant.__name__, f"{sorted(found)} instead of {rule}"))
    found = dict(check(load(damaged))[0])
    for rules, damage in plants.DAMAGES:
        if not set(rules) <= set(found):
            missed.append((damage.__name__, f"{sorted(found)} instead of {rules}"))
    return missed
