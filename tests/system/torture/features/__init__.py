"""One module for each feature: its workload, its checks and its planted faults.

A module defines the hooks that it needs, and is added to NAMES. `me` is a `client.Client`.

- `LISTS`: names of the lists that it adds to the history.
- `async configure(cluster)`: settings for all nodes, as environment variables without `QUOKKA_`.
- `async begin(me)`: runs before the faults, and uses the feature at least once.
- `CLIENTS`: `{async function(me): count}`. Each runs until `cluster.is_stopping`.
- `requests(draw)`: weighted commands and bundles for the clients of `mixed`.
- `ACTIONS`: `{async function(me): mean pause}`. An operator repeats each, and it returns whether
  it succeeded. Each must succeed once after the last failover.
- `STATEMENTS`: patterns of the SQL statements at which a node may be frozen or killed.
- `async recover(me)`: runs right after the last fault.
- `async pending(me)`: describes unfinished background work, or returns None.
- `async observe(me)`: records the final state in the history. It may run twice.
- `check(history, events, report)`: calls `report(rule, text)` for each violation.
- `stats(history, events)`: counts for the summary. A count of 0 fails the run.
"""

import importlib

NAMES = """service commands bundles mixed log responses reads feed unique reshape erasure
    tasks.timers tasks.calls webhooks transactions archive views totals deliveries queries secrets
    releases lifetime tasks.jobs mistakes tools""".split()


def modules():
    return [importlib.import_module(f"features.{name}") for name in NAMES]


def hooks(name):
    return [getattr(module, name) for module in modules() if hasattr(module, name)]


def collect(name):
    """The entries of all lists, or the items of all dictionaries, with this name."""
    return [
        entry
        for some in hooks(name)
        for entry in (some.items() if isinstance(some, dict) else some)
    ]
