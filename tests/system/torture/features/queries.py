"""Queries of a type agree with the log, are fresh, and keep nothing of an erased entity.

`reshape` changes the indexes, `views` waits until the generated views have caught up without dead
letters, and `unique` checks lookups by a unique value.
"""

import asyncio
import collections
import contextlib
import csv
import io
import json
import re
import sqlite3
import urllib.parse
from collections.abc import Callable

import model
from client import Client, Unreadable, entity_of
from databases import GONE
from engines import Engine
from events import Events, key
from features.transactions import ROOTS, is_callee
from history import History, Record, load
from plants import damages, plants

LISTS = ["query_results", "token_queries", "view_keys"]
STATEMENTS = [
    r"^SELECT entity_id FROM .* WHERE entity_id > ",  # a rebuild lists the entities to copy
    r"(INSERT|UPDATE) .*quokka_v\d+__",
    "VIEW quokka_documents_",
]
# The queryable types, each with a field that is a column.
COLUMNS = {"member": "team", "payer": "balance", "journal": "chain"}
# The type that alternates between both values of `copy`. With `false`, its SQL view has no states.
SOMETIMES_COPIED = "member"
# Each returns all documents, and cannot miss one that changes: it is either a single statement on
# an index, or a scan in key order.
COMPLETE = {
    "member": ["order=team,email", "order=-blocked", "tags=member"],
    "payer": ["order=-balance", "order=promised"],
    "journal": ["order=chain"],
}
# Checked at the end. Whether `nick` and `paid` have an index depends on the last reload.
FINAL = {
    "member": [
        "order=team,email,key&limit=5",
        "team=t0&order=email,key",
        "nick[not]=null&order=nick",
        "tags=t0&order=email,key&limit=5",
        "tags=member&count",
        "blocked=false&order=-email,key&limit=5",
        "count",
        "by=team&count",
        "by=blocked&count",
        # Some ranks do not fit their column.
        "rank[not]=null&order=rank,key&limit=5",
        "rank=1&count",
        "by=rank&count",
    ],
    "payer": [
        "balance[gte]=1&order=balance,key&limit=5",
        "order=paid,key",
        "order=-promised,key&limit=5",
        "count&sum=balance",
        "count&sum=promised",
    ],
    "journal": ["order=chain,key", "count&sum=chain"],
}
UNREADABLE = (*GONE, sqlite3.OperationalError)  # a fault, or a table that was just dropped

Report = Callable[[str, str], None]


def brief(document: Record) -> list:
    state = document.state
    return [entity_of(document), document.version, model.mark(state), state.level]


async def rebuild(me: Client) -> bool:
    path = f"/v1/admin/views/_{me.random.choice(['member', *COLUMNS])}/rebuild"
    return (await me.request(me.any_node(), "POST", path, timeout=5))[0] in (200, 202)


async def query_with_token(me: Client) -> bool:
    """Queries with the token of a recent command. A transaction may have written to any type."""
    recent = me.history.commands[-me.random.choice([30, 30, 300]) :]
    attempts = [one for one in recent if one.kind == "yes" and model.type_of(one.entity) in COLUMNS]
    if me.cluster.is_stopping or not attempts:
        attempts = [await me.do(model.PAYERS[0], "touch")]
    attempt = me.random.choice(attempts[-me.random.choice([1, 1, 10]) :])
    if attempt.kind != "yes":
        return False
    is_root = attempt.command in ROOTS
    entity_type = me.random.choice(list(COLUMNS)) if is_root else model.type_of(attempt.entity)
    token = re.search('"token":"([^"]+)"', attempt.response_text)[1]
    minimum = me.random.choice([f"&min={token}", "&min=$now", ""])
    query, node = me.random.choice(COMPLETE[entity_type]), me.any_node()
    path, began = f"/v1/entities/{entity_type}?{query}&limit=1000{minimum}", me.history.now()
    status, text, _ = await me.request(node, "GET", path, timeout=5)
    if status != 200 or (page := load(text)).next:
        return False
    me.history.token_queries.append(
        Record(
            type=entity_type,
            query=query,
            node=node,
            began=began,
            ended=me.history.now(),
            write=attempt,
            documents=[brief(document) for document in page.entities],
        )
    )
    return True


async def token_reader(me: Client) -> None:
    while not me.cluster.is_stopping:
        await query_with_token(me)
        await me.pause(0.15)


async def read_view_keys(me: Client) -> list[list[str]]:
    """The guests in all generations of `_member`, including deleted rows, as (table, key)."""
    engine, found = me.cluster.engine, []
    for [table] in await engine.view_rows(engine.TABLES):
        if re.fullmatch(r"quokka_v\d+__member", table):
            rows = await engine.view_rows(f"SELECT `key` FROM {table} WHERE `key` LIKE 'g%'")
            found += [[table, entity_id] for [entity_id] in rows]
    return found


async def search_tables(me: Client) -> bool:
    """Runs during the faults, because a replaced generation is dropped after some seconds."""
    began = me.history.now()
    try:
        rows = await read_view_keys(me)
    except UNREADABLE:
        return False
    me.history.view_keys.append(Record(began=began, ended=me.history.now(), rows=rows))
    return True


CLIENTS = {token_reader: 2}
ACTIONS = {rebuild: 4, query_with_token: 2, search_tables: 0.5}


async def read_json(me: Client, node: int, path: str) -> tuple[list, bool]:
    """The documents or groups of all pages, and whether the query was a scan."""
    found, cursor = [], ""
    while True:
        status, page = await me.read(node, path + cursor)
        if status != 200:
            raise Unreadable(f"GET {path} returns {status} {page}")
        page = load(json.dumps(page))
        found += page.groups if "groups" in page else map(brief, page.entities)
        if not page.next:
            return found, "scanned" in page
        cursor = f"&cursor={page.next}"


async def read_csv(me: Client, entity_type: str) -> list[list]:
    path, column = f"/v1/entities/{entity_type}?order=key", COLUMNS[entity_type]
    for _ in range(25):
        headers = [("Accept", "text/csv")]
        status, text, _ = await me.request(me.any_node(), "GET", path, None, headers, timeout=30)
        if status == 200:
            csv.field_size_limit(len(text))
            rows = csv.DictReader(io.StringIO(text, newline=""))
            return [[row["entity_id"], row["version"], row[column]] for row in rows]
        await asyncio.sleep(0.2)
    raise Unreadable(f"GET {path} as CSV returns {status} {text}")


async def read_sql(engine: Engine, entity_type: str) -> list[list]:
    select = f"SELECT `key`, entity_version, {COLUMNS[entity_type]}, entity_shape"
    try:
        rows = await engine.view_rows(f"{select}, entity_state FROM quokka_documents_{entity_type}")
    except UNREADABLE as error:
        if entity_type != SOMETIMES_COPIED or "entity_state" not in str(error):
            raise
        rows = await engine.view_rows(f"{select} FROM quokka_documents_{entity_type}")
    # MySQL and MariaDB show an integer that no schema declares with 18 places.
    for row in rows:
        row[2] = row[2] and row[2].removesuffix("." + "0" * 18)
    return sorted([*row[:4], *(model.mark(json.loads(it)) for it in row[4:])] for row in rows)


async def wait_for_sql(me: Client, entity_type: str, queried: list[list]) -> list[list] | str:
    """The SQL view switches to a new generation after queries do, and retries if that fails."""
    deadline = me.history.now() + 12 * me.history.patience
    while True:
        try:
            rows = await read_sql(me.cluster.engine, entity_type)
            if [row[:3] for row in rows] == queried:
                return rows
        except UNREADABLE as error:
            rows = repr(error)
        if me.history.now() > deadline:
            return rows
        await asyncio.sleep(0.2)


async def observe(me: Client) -> None:
    results = me.history.query_results
    results.clear()
    for entity_type, queries in FINAL.items():
        for query in queries:
            for node in range(me.cluster.size):
                found, is_scan = await read_json(me, node, f"/v1/entities/{entity_type}?{query}")
                how = {"via": "json", "query": query, "node": node, "is_scan": is_scan}
                results.append(Record(type=entity_type, found=found, **how))
        rows = await read_csv(me, entity_type)
        results.append(Record(type=entity_type, via="csv", found=rows))
        rows = await wait_for_sql(me, entity_type, rows)
        results.append(Record(type=entity_type, via="sql", found=rows))
    for _ in range(25):
        if await search_tables(me):
            me.history.view_keys[-1].is_final = True
            return
        await asyncio.sleep(0.2)
    raise Unreadable("the tables of _member cannot be read")


def stats(history: History, events: Events) -> dict[str, int]:
    plans = collections.Counter(result.is_scan for result in history.query_results)
    return {
        "queries with a token": len(history.token_queries),
        "indexed queries": plans[False],
        "scans": plans[True],
    }


def check(history: History, events: Events, report: Report) -> None:
    check_final(history, events, report)
    callees = collections.defaultdict(list)
    for event in filter(is_callee, events.last):
        callees[event.bundle].append(event)
    for query in history.token_queries:
        check_token_query(query, events, callees, report)
    check_erased(history, events, report)


def check_final(history: History, events: Events, report: Report) -> None:
    newest = [found[-1] for _, found in sorted(events.by_entity.items()) if found[-1].state]
    for result in history.query_results:
        documents = [event for event in newest if model.type_of(event.entity) == result.type]
        if result.via == "json":
            expected = evaluate(result.query, documents)
            rule = "query-aggregate" if "count" in result.query else "query"
            what = f"{result.type}?{result.query} on node {result.node}"
        else:
            expected = [as_row(event, result.via) for event in documents]
            if result.type == SOMETIMES_COPIED and all(len(row) == 4 for row in result.found):
                expected = [row[:4] for row in expected]
            rule, what = f"query-{result.via}", result.type
        if result.found != expected:
            wrong = [one for one in result.found if one not in expected]
            missing = [one for one in expected if one not in result.found]
            difference = f"has {wrong} instead of {missing}" if wrong or missing else None
            if isinstance(result.found, str) or not difference:
                difference = f"returns {result.found}"
            report(rule, f"{what} {difference}")


def as_row(event: Record, via: str) -> list:
    entity_type, entity_id = event.entity.split("/")
    row = [entity_id, str(event.version), str(event.state[COLUMNS[entity_type]])]
    return row if via == "csv" else [*row, str(event.state.level or 0), event.mark]


def evaluate(query: str, documents: list[Record]) -> list:
    """A model of the queries in FINAL, over the newest event of each document."""
    parameters = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
    order, by, summed, count, _ = (
        parameters.pop(name, None) for name in ("order", "by", "sum", "count", "limit")
    )
    for name, wanted in parameters.items():
        field, _, operator = name.removesuffix("]").partition("[")
        documents = [one for one in documents if matches(one.state.get(field), operator, wanted)]
    if count is None:
        for field in reversed(order.split(",")):
            documents = sorted_by(field, documents)
        return [[one.entity, one.version, one.mark, one.state.level] for one in documents]
    if summed:
        total = sum(one.state[summed] for one in documents)
        return [{"count": len(documents), "sum": {summed: total}}]
    if by:
        counts = collections.Counter(one.state[by] for one in sorted_by(by, documents))
        return [{by: value, "count": size} for value, size in counts.items()]
    return [{"count": len(documents)}]


def matches(value: object, operator: str, wanted: str) -> bool:
    if isinstance(value, list):
        return wanted in value
    if value is None or operator == "not":
        return value is not None
    return value >= int(wanted) if operator == "gte" else json.dumps(value).strip('"') == wanted


def sorted_by(field: str, documents: list[Record]) -> list[Record]:
    def place(event: Record) -> tuple:
        value = event.entity if field == "key" else event.state.get(field.removeprefix("-"))
        return (value is not None, isinstance(value, str), value)

    return sorted(documents, key=place, reverse=field.startswith("-"))


def check_token_query(query: Record, events: Events, callees: dict, report: Report) -> None:
    what, write = f"{query.type}?{query.query} on node {query.node}", query.write
    for entity, version, mark, _ in query.documents:
        if not events.shown(entity, version, mark):
            report("query-state", f"{what}: {entity} version {version} is not in the log")
    if query.type == "payer" and len(levels := {level for *_, level in query.documents}) > 1:
        report("query-versions", f"{what} mixes the schema versions {sorted(levels)}")
    # A failover invalidates tokens, and a node may trust its old offsets until it notices.
    if any(one.lost_at < query.ended and write.began < one.known_at() for one in events.failovers):
        return
    root = events.recorded(key(write.entity, write.id))
    if not root:
        return  # `responses` reports this
    versions = {entity: version for entity, version, *_ in query.documents}
    written = [root, *(callees[root.bundle] if root.command in ROOTS else [])]
    if events.was_lost(write.entity, write.id):
        # A later failover lost it, so the final log has a retry, perhaps at another version.
        written = [root := Record(root, version=write.version)]
    for event in written:
        shown = versions.get(event.entity)
        if model.type_of(event.entity) == query.type and (
            shown < event.version
            if shown
            else not events.may_be_absent(event.entity, event.version)
        ):
            report(
                "query-stale" if event is root else "query-stale-callee",
                f"{what} at {query.began:.1f} s shows {event.entity} at version {shown}, "
                f"but {write.id} wrote version {event.version}",
            )


def check_erased(history: History, events: Events, report: Report) -> None:
    def was_erased(entity: str, read: Record) -> bool:
        """A failover may undo an erasure, or its later steps."""
        entry = erasures.get(entity)
        return (read.is_final and entity in events.closed) or (
            entry is not None
            and entry.done_at < read.began
            and not any(
                one.lost_at < read.ended and entry.began < one.back_at for one in events.failovers
            )
        )

    erasures = {entry.entity: entry for entry in history.erasures if entry.done_at}
    for search in history.view_keys:
        for table, entity_id in search.rows:
            if was_erased(f"member/{entity_id}", search):
                report("table-has-erased", f"{table} has {entity_id} at {search.began:.1f} s")
    for query in history.token_queries:
        for entity, *_ in query.documents:
            if was_erased(entity, query):
                report("query-has-erased", f"{entity} is returned at {query.began:.1f} s")


def first_result(history: History, **fields: object) -> Record:
    return next(one for one in history.query_results if fields.items() <= one.items())


@plants("query")
def outdated_document(history: History) -> None:
    first_result(history, type="member", is_scan=False).found[0][1] -= 1


@plants("query")
def unsorted_scan(history: History) -> None:
    first_result(history, type="payer", query="order=-promised,key&limit=5").found.reverse()


@plants("query-aggregate")
def wrong_count(history: History) -> None:
    first_result(history, query="count").found[0].count += 1


@plants("query-csv")
def missing_line(history: History) -> None:
    first_result(history, via="csv").found.pop()


@plants("query-sql")
def wrong_state_in_sql(history: History) -> None:
    first_result(history, via="sql", type="payer").found[0][-1] += 1


@plants("query-state")
def invented_document(history: History) -> None:
    next(query for query in history.token_queries if query.documents).documents[0][2] += 1


def add_empty_query(history: History, command: str) -> None:
    """Adds a query that finds no payers, with the token of an accepted command."""
    accepted = {event.id for event in history.log if not event.is_rejected}
    write = next(
        one
        for one in history.commands
        if one.entity in model.PAYERS and one.command == command and one.id in accepted
    )
    query = Record(history.token_queries[0], type="payer", write=write, documents=[])
    history.token_queries.append(query)


@plants("query-versions")
def half_migrated_result(history: History) -> None:
    add_empty_query(history, "touch")
    history.token_queries[-1].documents += [[model.PAYERS[level], 1, 0, level] for level in (0, 1)]


@plants("query-stale")
def query_before_token(history: History) -> None:
    add_empty_query(history, "touch")


@plants("query-stale")
def older_version(history: History) -> None:
    add_empty_query(history, "touch")
    query = history.token_queries[-1]
    versions = {event.id: event.version for event in history.log}
    query.documents.append([query.write.entity, versions[query.write.id] - 1, 0, 0])


@plants("query-stale-callee")
def query_before_callee(history: History) -> None:
    add_empty_query(history, "perform")


@plants("query-has-erased")
def erased_document(history: History) -> None:
    entry, query = next(one for one in history.erasures if one.done_at), history.token_queries[0]
    query.began = entry.done_at + 1
    query.documents.append([entry.entity, 1, 0, 0])


@plants("table-has-erased")
def row_after_erasure(history: History) -> None:
    entry = next(one for one in history.erasures if one.done_at)
    rows = [["quokka_v1__member", model.id_of(entry.entity)]]
    history.view_keys.append(Record(began=entry.done_at + 1, ended=entry.done_at + 2, rows=rows))


async def change_tables(me: Client, entity_type: str, change: str) -> None:
    """Runs a statement on every generation of a type's view."""
    for table in await me.cluster.engine.tables():
        if re.fullmatch(rf"quokka_v\d+__{entity_type}", table):
            with contextlib.suppress(sqlite3.OperationalError):  # it was just dropped
                await me.cluster.engine.rows(change.format(table))


@damages("query", "query-aggregate", "query-csv", "query-sql")
async def lost_document(me: Client) -> None:
    await change_tables(me, "journal", "DELETE FROM {0} WHERE `key` = (SELECT MIN(`key`) FROM {0})")


@damages("table-has-erased")
async def deleted_row_of_erased_entity(me: Client) -> None:
    entity_id = model.id_of(next(one for one in me.history.erasures if one.done_at).entity)
    change = f"UPDATE {{}} SET `key` = '{entity_id}', _deleted = 1 WHERE `key` = 'payer'"
    await change_tables(me, "member", change)
