"""Stored totals equal `GROUP BY` over the rows of their view, in every snapshot."""

import asyncio
import contextlib
from collections.abc import Callable

from client import Client
from events import Events
from history import History, Record
from plants import plants

LISTS = ["totals"]
STATEMENTS = [r"INSERT INTO quokka_t\d"]
# For each view: a query of its total, and the query of its rows that must have the same result.
QUERIES = {
    "trail": ("command, _count FROM {total}", "command, COUNT(*) FROM {rows} GROUP BY command"),
    "people": (
        "team, email, _count FROM {total}",
        "team, email, COUNT(*) FROM {rows} GROUP BY team, email",
    ),
    "funds": (
        "_count, {sum} FROM {total}",
        "COUNT(*), SUM(balance) FROM {rows} HAVING COUNT(*) > 0",
    ),
}


async def compare(me: Client) -> None:
    engine = me.cluster.engine
    current = "SELECT `view`, generation FROM quokka_views WHERE status = 'current'"
    for view, generation in await engine.view_rows(current):
        if view not in QUERIES:
            continue
        stored, computed = QUERIES[view]
        # One statement reads one snapshot.
        both = f"SELECT 'stored', {stored} UNION ALL SELECT 'computed', {computed}".format(
            total=f"quokka_t0_{generation}_{view}",
            rows=f"quokka_v{generation}_{view} WHERE _deleted = 0",
            sum="_sum0_0 * 4294967296 + _sum0_1" if engine.name == "sqlite" else "_sum0_0",
        )
        rows = await engine.view_rows(both)
        sides = {
            side: sorted(str(row[1:]) for row in rows if row[0] == side)
            for side in ("stored", "computed")
        }
        me.history.totals.append(Record(view=view, **sides))


async def auditor(me: Client) -> None:
    while not me.cluster.is_stopping:
        # The database may be down, or the generation dropped.
        with contextlib.suppress(Exception):
            await asyncio.wait_for(compare(me), 5)
        await asyncio.sleep(0.5)


CLIENTS = {auditor: 1}
observe = compare


def stats(history: History, events: Events) -> dict[str, int]:
    return {"totals": sum(bool(one.stored) for one in history.totals)}


def check(history: History, events: Events, report: Callable[[str, str], None]) -> None:
    for one in history.totals:
        if one.stored != one.computed:
            report("totals", f"{one.view} has {one.stored} instead of {one.computed}")


@plants("totals")
def empty_group(history: History) -> None:
    history.totals[-1].stored.append("['t0', '0']")
