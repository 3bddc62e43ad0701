"""Erased data is nowhere in the database, although views and migrations have changed before.

Some members have a secret, which the view `secrets` puts in keys, values and totals.
"""

import asyncio
import itertools
from collections.abc import Callable

from client import Client
from engines import SQLite
from events import Events
from features import erasure, reshape
from features.queries import UNREADABLE
from history import History, Record
from plants import damages, plants

LISTS = ["secrets", "searches"]
STATEMENTS = [r"INSERT INTO \W?quokka_s\d"]
MIGRATED_ROW = "/v1/views/secrets/secret-of-s0.%2F1%2F0%2F1"
AHEAD = 3  # the members that wait for their erasure


def secret_of(entry: Record) -> str:
    return f"secret-of-{entry.entity[7:]}."


async def join(me: Client) -> None:
    entry = Record(entity=f"member/s{len(me.history.secrets)}", done_at=None, began=None)
    me.history.secrets.append(entry)
    await me.do(entry.entity, "join", {"email": None, "team": "t1", "secret": secret_of(entry)})


async def begin(me: Client) -> None:
    """Leaves rows that were mapped with a migration that has been edited since."""
    for _ in range(AHEAD):
        await join(me)
    await reshape.reload_all(me, "level", "variant")
    deadline = me.history.now() + me.cluster.time_limit
    while (await me.read(me.any_node(), MIGRATED_ROW))[0] != 200:
        if me.history.now() > deadline:
            me.history.problem("stuck", "the view secrets was not rebuilt with its new code")
            break
        await asyncio.sleep(0.1)
    await reshape.reload_all(me, "edit")


async def search(me: Client, entries: list[Record], part_of_name: str = "") -> None:
    """Searches the tables whose names contain this text."""
    engine, began, found = me.cluster.engine, me.history.now(), []
    tables = await engine.tables()
    for table in sorted({name for name in tables if part_of_name in name} - {SQLite.CHANGES}):
        text = " ".join(filter(None, itertools.chain(*await engine.table_rows(table))))
        found += [[table, entry.entity] for entry in entries if secret_of(entry) in text]
    me.history.searches.append(Record(began=began, ended=me.history.now(), found=found))


async def erase(me: Client, entry: Record) -> bool:
    """Searches the view at once, because a rebuild would soon hide what has remained."""
    entry.began = me.history.now()
    if not await erasure.erase(me, entry):
        return False
    try:
        await search(me, [entry], "secrets")
    except UNREADABLE:
        pass  # the database is down, or a generation was dropped
    return True


async def erase_next(me: Client) -> bool:
    if not me.cluster.is_stopping or all(entry.began for entry in me.history.secrets):
        await join(me)
    return await erase(me, next(entry for entry in me.history.secrets if not entry.began))


ACTIONS = {erase_next: 1}


async def pending(me: Client) -> str | None:
    """Erases the rest, because `quokka replay` would not repeat an edited migration."""
    engine = me.cluster.engine
    rows = await engine.rows("SELECT DISTINCT entity_id FROM member WHERE entity_id LIKE 's%'")
    stored = {entity_id for [entity_id] in rows} - await erasure.closed_ids(engine)
    left = [entry for entry in me.history.secrets if entry.entity[7:] in stored]
    await asyncio.gather(*(erase(me, entry) for entry in left))
    return f"{len(left)} members still have a secret" if left else None


async def observe(me: Client) -> None:
    while True:
        try:
            await search(me, me.history.secrets)
        except UNREADABLE:
            if me.cluster.is_overdue:
                raise
            await asyncio.sleep(0.2)
        else:
            me.history.searches[-1].is_final = True
            return


def stats(history: History, events: Events) -> dict[str, int]:
    return {"secrets erased": sum(bool(entry.done_at) for entry in history.secrets)}


def check(history: History, events: Events, report: Callable[[str, str], None]) -> None:
    entries = {entry.entity: entry for entry in history.secrets}
    for one in history.searches:
        for table, entity in one.found:
            began = entries[entity].began or 0
            is_undone = any(began < f.back_at and f.lost_at < one.ended for f in events.failovers)
            if one.is_final or not is_undone:
                report("secret-remains", f"{table} has the secret of {entity} after its erasure")


@plants("secret-remains")
def key_after_erasure(history: History) -> None:
    history.searches[0].found.append(["quokka_s1_secrets", "member/s0"])


@damages("secret-remains")
async def copied_secret(me: Client) -> None:
    secret = secret_of(me.history.secrets[0])
    await me.cluster.engine.rows(f"CREATE TABLE quokka_copy AS SELECT '{secret}' AS secret")
