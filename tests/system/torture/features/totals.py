"""Stored totals equal `GROUP BY` over the rows of their view, in every snapshot. No sum shows half
of a transaction, however stale it is: money only moves between payers.
"""

import asyncio
import contextlib
from collections.abc import Callable
from decimal import Decimal

from client import Client
from events import Events
from features.bundles import OPENING_BALANCE
from history import History, Record, load
from plants import plants

LISTS = ["totals", "sums"]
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
# The ways to add up all money. `credited` is no column, so its condition takes a scan.
SUMS = {
    "a type's total": "/v1/entities/payer?count&sum=worth",
    "a scan": "/v1/entities/payer?count&sum=worth&credited[gte]=0",
    "a view's total": "/v1/views/funds?count&sum=worth",
}
SQL_SUM = "SELECT COUNT(*), SUM(worth) FROM quokka_view_funds"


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


async def read_sum(me: Client, way: str, minimum: str) -> None:
    node, began = me.any_node(), me.history.now()
    status, text, _ = await me.request(node, "GET", f"{SUMS[way]}&min={minimum}", timeout=3)
    for group in load(text).groups if status == 200 else ():
        way = f"{way} with min={minimum} on node {node}"
        note_sum(me, way, began, group["count"], group.sum.worth)


async def read_sql_sum(me: Client) -> None:
    began = me.history.now()
    [[count, total]] = await me.cluster.engine.view_rows(SQL_SUM)
    note_sum(me, "the SQL view", began, int(count), int(Decimal(total or 0)))


def note_sum(me: Client, way: str, began: float, count: int, total: int | None) -> None:
    """A stale result may be from a time when not all payers existed."""
    surplus = (total or 0) - count * OPENING_BALANCE
    # A two-phase commit becomes visible on one shard before the other.
    is_exact = me.cluster.engine.name != "vitess"
    me.history.sums.append(Record(way=way, began=began, surplus=surplus, is_exact=is_exact))


async def fresh_sums(me: Client) -> None:
    while not me.cluster.is_stopping:
        await read_sum(me, me.random.choice(list(SUMS)), "$now")
        await me.pause(0.3)


async def stale_sums(me: Client) -> None:
    """Half of a transaction would be visible only briefly, so these reads wait for no view."""
    while not me.cluster.is_stopping:
        await read_sum(me, me.random.choice(list(SUMS)), "$any")
        await me.pause(0.05)


async def sql_sums(me: Client) -> None:
    while not me.cluster.is_stopping:
        # The database may be down, or the SQL view replaced.
        with contextlib.suppress(Exception):
            await asyncio.wait_for(read_sql_sum(me), 5)
        await me.pause(0.03)


CLIENTS = {auditor: 1, fresh_sums: 1, stale_sums: 2, sql_sums: 1}


async def observe(me: Client) -> None:
    await compare(me)
    for way in SUMS:
        await read_sum(me, way, "$now")


def stats(history: History, events: Events) -> dict[str, int]:
    return {"totals": sum(bool(one.stored) for one in history.totals), "sums": len(history.sums)}


def check(history: History, events: Events, report: Callable[[str, str], None]) -> None:
    for one in history.totals:
        if one.stored != one.computed:
            report("totals", f"{one.view} has {one.stored} instead of {one.computed}")
    for one in history.sums:
        if one.surplus and one.is_exact:
            report("sum", f"{one.way} is off by {one.surplus} at {one.began:.1f} s")


@plants("totals")
def empty_group(history: History) -> None:
    history.totals[-1].stored.append("['t0', '0']")


@plants("sum")
def debit_without_credit(history: History) -> None:
    history.sums[-1].update(surplus=-5, is_exact=True)
